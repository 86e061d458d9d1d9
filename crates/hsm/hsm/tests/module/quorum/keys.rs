//! Shared keys, and keys with a quorum.

use casemate_protocol::messages::{
    Answer, Ask, ChangeUserKeys, DeriveKey, FindObjects, GenerateKey, GetAttributes, Hkdf,
    MechanismUse, ObjectAndTemplate, ObjectReference, Operation, Parameter, Part, ShareObject,
    UnwrapKey, Verify, WrapKey,
};
use casemate_protocol::quorum::{Service, Statement};
use casemate_protocol::{
    Attribute, AttributeType, Error, Hash, KeyType, Mechanism, ObjectClass, Role, Template,
};

use super::admins::delete;
use super::{Fixture, change_keys, keys_of, refusal, set_value};
use crate::keys::{flags, plain};

pub(super) const TWO: [&str; 2] = ["app", "bob"];

pub(super) fn reference(number: u64) -> Option<ObjectReference> {
    Some(ObjectReference { number, ..ObjectReference::default() })
}

/// An AES key whose attributes allow everything.
fn template(shared: &str, manage: u64, usage: u64) -> Template {
    let on = [AttributeType::Token, AttributeType::Extractable, AttributeType::Derive];
    let on = on.into_iter().chain([AttributeType::Wrap, AttributeType::Unwrap]);
    flags(&on.map(|flag| (flag, true)).collect::<Vec<_>>())
        .with(Attribute::flag(AttributeType::Sensitive, false))
        .with(Attribute::number(AttributeType::Class, ObjectClass::SecretKey.number()))
        .with(Attribute::number(AttributeType::KeyType, KeyType::Aes.number()))
        .with(Attribute::number(AttributeType::ValueLen, 32))
        .with(Attribute::new(AttributeType::SharedUsers, shared))
        .with(Attribute::number(AttributeType::ManageQuorum, manage))
        .with(Attribute::number(AttributeType::UseQuorum, usage))
}

fn generate(template: Template) -> Ask {
    Ask::GenerateKey(GenerateKey {
        mechanism: plain(Mechanism::AesKeyGen),
        template: Some(template),
    })
}

pub(super) fn number(answer: Answer) -> u64 {
    let Answer::Made(made) = answer else { panic!("no object") };
    made.object.unwrap().number
}

pub(super) fn operation(key: u64, mechanism: Mechanism, data: &[u8]) -> Operation {
    let data = data.to_vec().into();
    Operation { key: reference(key), mechanism: plain(mechanism), data, ..Operation::default() }
}

pub(super) fn sign(key: u64) -> Ask {
    Ask::Sign(operation(key, Mechanism::AesCmac, &[1; 16]))
}

pub(super) fn share(object: u64, user: &str, shared: bool) -> Ask {
    Ask::ShareObject(ShareObject { object, user: user.to_owned(), shared })
}

pub(super) fn with_flag(key: u64, flag: AttributeType, value: bool) -> ObjectAndTemplate {
    ObjectAndTemplate { object: reference(key), template: Some(flags(&[(flag, value)])) }
}

pub(super) fn wrap(wrapping: u64, key: u64) -> Ask {
    let (mechanism, key) = (plain(Mechanism::AesKeyWrap), reference(key));
    Ask::WrapKey(WrapKey { wrapping_key: reference(wrapping), mechanism, key })
}

fn unwrap(key: u64, wrapped: bytes::Bytes, template: Template) -> Ask {
    let (mechanism, template) = (plain(Mechanism::AesKeyWrap), Some(template));
    Ask::UnwrapKey(UnwrapKey { unwrapping_key: reference(key), mechanism, wrapped, template })
}

fn derive(key: u64, mechanism: Mechanism, parameter: Parameter) -> Ask {
    let mechanism =
        Some(MechanismUse { mechanism: mechanism.number(), parameter: Some(parameter) });
    Ask::DeriveKey(DeriveKey {
        base_key: reference(key),
        mechanism,
        template: Some(template("", 0, 0)),
    })
}

fn hkdf(key: u64, salt_key: Option<ObjectReference>) -> Ask {
    let hash = Hash::Sha256.number();
    let parameter = Hkdf { extract: true, expand: true, hash, salt_key, ..Hkdf::default() };
    derive(key, Mechanism::HkdfDerive, Parameter::Hkdf(parameter))
}

impl Fixture {
    pub(super) fn key(&mut self, shared: &str, manage: u64, usage: u64) -> u64 {
        number(self.done("app", generate(template(shared, manage, usage)), &[]))
    }

    fn attribute(
        &mut self,
        user: &str,
        key: u64,
        attribute: AttributeType,
    ) -> Result<Vec<u8>, Error> {
        let request =
            GetAttributes { object: reference(key), attributes: vec![attribute.number()] };
        let Answer::Attributes(mut read) = self.done(user, Ask::GetAttributes(request), &[]) else {
            panic!()
        };
        let read = read.attributes.remove(0);
        read.error.map_or(Ok(read.value), |error| Err(error.into()))
    }

    pub(super) fn visible(&mut self, user: &str) -> Vec<u64> {
        let Answer::Found(found) = self.done(user, Ask::FindObjects(FindObjects::default()), &[])
        else {
            panic!()
        };
        found.numbers
    }
}

#[test]
fn a_shared_user_uses_a_key_but_does_not_manage_it() {
    let mut fixture = Fixture::new();
    let key = fixture.key("bob", 0, 0);
    let own = number(fixture.done("bob", generate(template("", 0, 0)), &[]));
    assert_eq!((fixture.visible("bob"), fixture.visible("carol")), (vec![key, own], vec![]));
    assert!(fixture.done("bob", sign(key), &[]) == fixture.done("app", sign(key), &[]));
    fixture.done("bob", wrap(key, own), &[]);
    fixture.refused("carol", sign(key), &[], Error::KeyHandleInvalid);
    for ask in [
        Ask::SetAttributes(with_flag(key, AttributeType::Sign, false)),
        Ask::CopyObject(with_flag(key, AttributeType::Token, false)),
        Ask::DestroyObject(reference(key).unwrap()),
        share(key, "carol", true),
        wrap(own, key),
        hkdf(key, None),
    ] {
        fixture.refused("bob", ask, &[], Error::NotOwner);
    }
    let value = AttributeType::Value;
    assert_eq!(
        fixture.attribute("bob", key, value),
        Err(Error::AttributeSensitive(value.number()))
    );
}

#[test]
fn a_share_ends_with_unsharing_or_with_its_user() {
    let mut fixture = Fixture::new();
    let key = fixture.key("", 0, 0);
    for user in ["admin", "app", "nobody"] {
        fixture.refused("app", share(key, user, true), &[], Error::ShareInvalid);
        fixture.refused("app", generate(template(user, 0, 0)), &[], Error::ShareInvalid);
    }
    let session = template("bob", 0, 0).with(Attribute::flag(AttributeType::Token, false));
    fixture.refused("app", generate(session), &[], Error::ShareInvalid);
    let conflicting = fixture.begin("app", share(key, "carol", true), &[]);
    fixture.done("app", share(key, "bob", true), &[]);
    assert_eq!(refusal(&fixture.finish(conflicting)), Some(Error::Busy(0)));
    fixture.done("app", share(key, "carol", true), &[]);
    assert_eq!(fixture.attribute("bob", key, AttributeType::SharedUsers).unwrap(), b"bob,carol");

    fixture.done("app", Ask::CopyObject(with_flag(key, AttributeType::Token, true)), &[]);
    fixture.done("app", share(key, "bob", false), &[]);
    fixture.refused("bob", sign(key), &[], Error::KeyHandleInvalid);
    assert_eq!(fixture.visible("bob"), [0; 0]);

    fixture.done("admin", delete("carol"), &[]);
    fixture.hsm.create_user("carol", Role::CryptoUser);
    fixture.connections.insert("carol", fixture.hsm.log_in("carol", Role::CryptoUser));
    fixture.refused("carol", sign(key), &[], Error::KeyHandleInvalid);
    assert!(fixture.attribute("app", key, AttributeType::SharedUsers).is_err());
}

#[test]
fn values_that_mean_off_are_not_stored() {
    let mut fixture = Fixture::new();
    let mut silent = template("", 0, 0);
    silent.attributes.retain(|it| it.number < AttributeType::SharedUsers.number());
    let [silent, off] = [silent, template("", 1, 1)].map(|template| {
        let key = number(fixture.done("app", generate(template), &[]));
        fixture.done("app", Ask::ObjectSize(reference(key).unwrap()), &[])
    });
    assert!(silent == off);
}

#[test]
fn a_use_quorum_has_no_way_around_it() {
    let mut fixture = Fixture::new();
    let (key, other) = (fixture.key("bob", 0, 2), fixture.key("", 0, 0));
    let block = operation(key, Mechanism::AesEcb, &[0; 16]);
    let mac = operation(key, Mechanism::AesCmac, &[0; 16]);
    for ask in [
        sign(key),
        Ask::Sign(Operation { part: Part::First as u32, ..mac.clone() }),
        Ask::Verify(Verify { operation: Some(mac), signature: vec![0; 16].into() }),
        Ask::Encrypt(block.clone()),
        Ask::Decrypt(block),
        wrap(other, key),
        wrap(key, other),
        unwrap(key, vec![0; 40].into(), template("", 0, 0)),
        hkdf(key, None),
        hkdf(other, reference(key)),
        share(key, "carol", true),
    ] {
        let alone = fixture.bound("app", ask.clone(), &["app"]);
        fixture.refused("app", ask, &[&alone], Error::ApprovalsMissing(2));
    }
    let approval = fixture.approval("app", Service::KeyUsage, key, &TWO);
    for ask in [
        Ask::CopyObject(with_flag(key, AttributeType::Token, false)),
        Ask::CopyObject(with_flag(key, AttributeType::Token, true)),
        derive(key, Mechanism::XorBaseAndData, Parameter::Data(vec![0; 32])),
        derive(other, Mechanism::ConcatenateBaseAndKey, Parameter::Key(reference(key).unwrap())),
    ] {
        fixture.refused("app", ask, &[&approval], Error::QuorumKeyConfined);
    }
    let (value, usage) = (AttributeType::Value, AttributeType::UseQuorum);
    assert_eq!(
        fixture.attribute("app", key, value),
        Err(Error::AttributeSensitive(value.number()))
    );
    let template = Some(Template::default().with(Attribute::number(usage, 0)));
    let lower = Ask::SetAttributes(ObjectAndTemplate { object: reference(key), template });
    fixture.refused("app", lower, &[], Error::AttributeReadOnly(usage.number()));
}

#[test]
fn result_is_released_only_after_its_token_is_spent() {
    let mut fixture = Fixture::new();
    let (key, other) = (fixture.key("bob", 0, 2), fixture.key("bob", 0, 2));
    let approval = fixture.bound("bob", sign(key), &TWO);
    let command = Statement::decode(&approval.statement).unwrap().command;
    assert!(
        command.starts_with(&format!("sign 0x{} with 0x{key:016x} by ", "01".repeat(16))),
        "{command}"
    );
    let other_data = Ask::Sign(operation(key, Mechanism::AesCmac, &[2; 16]));
    fixture.refused("bob", other_data, &[&approval], Error::QuorumTokenBound);
    fixture.refused("bob", sign(other), &[&approval], Error::QuorumTokenMismatch);
    let outsider = fixture.signed(approval.statement.clone(), &["bob", "carol"]);
    fixture.refused("bob", sign(key), &[&outsider], Error::ApproverUnknown(2));

    let racing = fixture.begin("bob", sign(key), &[&approval]);
    let signature = fixture.done("bob", sign(key), &[&approval]);
    assert!(matches!(signature, Answer::Data(_)));
    assert!(fixture.retry("bob", sign(key), &approval).answer == Some(signature));
    assert_eq!(refusal(&fixture.finish(racing)), Some(Error::QuorumTokenUsed));
    fixture.refused("bob", sign(key), &[&approval], Error::QuorumTokenUsed);

    // One token is one guess.
    let approval = fixture.approval("app", Service::KeyUsage, key, &TWO);
    let operation = Some(operation(key, Mechanism::AesCmac, &[0; 16]));
    let guess = Ask::Verify(Verify { operation, signature: vec![0; 16].into() });
    fixture.refused("app", guess.clone(), &[&approval], Error::SignatureInvalid);
    fixture.refused("app", guess, &[&approval], Error::QuorumTokenUsed);
}

#[test]
fn operations_that_store_a_key_use_their_tokens_up_too() {
    let mut fixture = Fixture::new();
    let [wrapping, payload, plain] = [2, 2, 0].map(|value| fixture.key("bob", value, value));
    let [one, two] =
        [wrapping, payload].map(|key| fixture.approval("app", Service::KeyManagement, key, &TWO));
    fixture.refused("app", wrap(wrapping, payload), &[&one], Error::QuorumTokenMismatch);
    let Answer::Data(wrapped) = fixture.done("app", wrap(wrapping, payload), &[&two, &one]) else {
        panic!()
    };
    fixture.refused("app", wrap(plain, payload), &[&two], Error::QuorumTokenUsed);

    for ask in
        [unwrap(wrapping, wrapped.data, template("carol", 0, 0)), hkdf(plain, reference(payload))]
    {
        let approval = fixture.bound("app", ask.clone(), &TWO);
        let key = number(fixture.done("app", ask.clone(), &[&approval]));
        assert_eq!(number(fixture.retry("app", ask.clone(), &approval).answer.unwrap()), key);
        fixture.refused("app", ask, &[&approval], Error::QuorumTokenUsed);
    }
    assert_eq!(fixture.visible("carol").len(), 1);
}

#[test]
fn a_management_quorum_guards_attributes_and_keeps_its_approvers() {
    let mut fixture = Fixture::new();
    for (shared, value) in [("", 2), ("bob", 3), ("bob", u64::MAX)] {
        fixture.refused(
            "app",
            generate(template(shared, value, 0)),
            &[],
            Error::QuorumValueInvalid,
        );
    }
    let key = fixture.key("bob", 2, 0);
    fixture.done("app", sign(key), &[]);
    let change = Ask::SetAttributes(with_flag(key, AttributeType::Encrypt, false));
    let approval = fixture.bound("app", change.clone(), &TWO);
    let command = Statement::decode(&approval.statement).unwrap().command;
    assert_eq!(command, format!("change-object 0x{key:016x} encrypt=false"));
    fixture.done("app", change, &[&approval]);

    let deregister = change_keys(ChangeUserKeys { quorum: Some(Vec::new()), ..keys_of("bob") });
    fixture.refused("app", share(key, "bob", false), &[], Error::TooFewApprovers);
    fixture.refused("admin", delete("bob"), &[], Error::TooFewApprovers);
    fixture.refused("bob", deregister, &[], Error::TooFewApprovers);
    let approval = fixture.approval("app", Service::KeyManagement, key, &TWO);
    fixture.done("app", share(key, "carol", true), &[&approval]);
    fixture.done("admin", delete("bob"), &[]);
}

#[test]
fn one_admin_cannot_trust_a_key() {
    let mut fixture = Fixture::new();
    let off = [AttributeType::Encrypt, AttributeType::Decrypt].map(|flag| (flag, false));
    let template = flags(&off)
        .with(Attribute::flag(AttributeType::Token, true))
        .with(Attribute::number(AttributeType::ValueLen, 32));
    let key = number(fixture.done("app", generate(template), &[]));
    fixture.done("admin", set_value(Service::User, 2), &[]);
    let trust = Ask::SetAttributes(with_flag(key, AttributeType::Trusted, true));
    let approval = fixture.bound("admin", trust.clone(), &["admin", "second"]);
    fixture.done("admin", trust, &[&approval]);
}
