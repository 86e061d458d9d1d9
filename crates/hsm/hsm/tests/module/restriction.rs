//! A restricted user, whose password the provider holds, can do what KMS needs and cannot learn or plant a key.

use casemate_protocol::messages::{
    Answer, Ask, AttestKey, AuditOperation, ChangePassword, DeriveKey, Empty, Envelope,
    FindObjects, GenerateKey, GenerateKeyPair, GetAttributes, MechanismUse, NamedUser,
    ObjectAndTemplate, ObjectReference, Operation, Parameter, Pbkdf2, QuorumAsk, QuorumRequest,
    ShareObject, UnwrapKey, UserReview, WrapKey,
};
use casemate_protocol::messages::{ExportReplica, ReplicaSubject};
use casemate_protocol::{
    Attribute, AttributeType as A, Curve, Error, Hash, KeyType, Mechanism, ObjectClass, Role,
    Template,
};

use crate::keys::{flags, plain};
use crate::one_hsm::{Connection, Hsm, PASSWORD, describe, expect_done, expect_error};

fn named(user: &str) -> NamedUser {
    NamedUser { user: user.to_owned(), role: Role::CryptoUser.number() }
}

pub(crate) fn restrict(user: &str) -> Ask {
    Ask::RestrictUser(named(user))
}

/// A token key, unless `changes` say otherwise.
fn template(changes: &[(A, bool)]) -> Template {
    let mut template = flags(changes);
    if template.bytes(A::Token).is_none() {
        template.set(Attribute::flag(A::Token, true));
    }
    template
}

fn generate_from(template: Template) -> Ask {
    let template = Some(template.with(Attribute::number(A::ValueLen, 32)));
    Ask::GenerateKey(GenerateKey { mechanism: plain(Mechanism::AesKeyGen), template })
}

pub(crate) fn generate(changes: &[(A, bool)]) -> Ask {
    generate_from(template(changes))
}

fn aes() -> Template {
    template(&[])
        .with(Attribute::number(A::Class, ObjectClass::SecretKey.number()))
        .with(Attribute::number(A::KeyType, KeyType::Aes.number()))
}

fn import() -> Ask {
    Ask::CreateObject(aes().with(Attribute::new(A::Value, [7; 32])))
}

fn from_password() -> Ask {
    let (hash, salt, password) =
        (Hash::Sha256 as u32, vec![1; 16], b"known to the provider".to_vec());
    let parameter = Some(Parameter::Pbkdf2(Pbkdf2 { hash, salt, iterations: 1_000, password }));
    Ask::GenerateKey(GenerateKey {
        mechanism: Some(MechanismUse { mechanism: Mechanism::Pkcs5Pbkd2.number(), parameter }),
        template: Some(aes().with(Attribute::number(A::ValueLen, 32))),
    })
}

fn share(key: &ObjectReference, user: &str, shared: bool) -> Ask {
    Ask::ShareObject(ShareObject { object: key.number, user: user.to_owned(), shared })
}

fn envelope(key: &ObjectReference, data: &[u8]) -> Operation {
    let parameter = Some(Parameter::Envelope(Envelope::default()));
    Operation {
        key: Some(key.clone()),
        mechanism: Some(MechanismUse { mechanism: Mechanism::AesEnvelope.number(), parameter }),
        data: data.to_vec().into(),
        ..Operation::default()
    }
}

#[track_caller]
fn made(answer: Answer) -> ObjectReference {
    let Answer::Made(made) = answer else { panic!("{}", describe(&answer)) };
    made.object.unwrap()
}

#[track_caller]
fn data(answer: Answer) -> Vec<u8> {
    let Answer::Data(data) = answer else { panic!("{}", describe(&answer)) };
    data.data.to_vec()
}

struct Fixture {
    hsm: Hsm,
    admin: Connection,
    app: Connection,
    /// Logged in before the restriction.
    kms: Connection,
}

impl Fixture {
    fn new() -> Self {
        let mut hsm = Hsm::active();
        hsm.create_user("kmsuser", Role::CryptoUser);
        let admin = hsm.log_in("admin", Role::Admin);
        let [app, kms] = ["app", "kmsuser"].map(|user| hsm.log_in(user, Role::CryptoUser));
        Self { hsm, admin, app, kms }
    }

    fn kms(&mut self, ask: Ask) -> Answer {
        self.kms.ask(&mut self.hsm, ask)
    }

    fn app(&mut self, ask: Ask) -> Answer {
        self.app.ask(&mut self.hsm, ask)
    }

    fn admin(&mut self, ask: Ask) -> Answer {
        self.admin.ask(&mut self.hsm, ask)
    }

    fn restrict(&mut self) {
        let answer = self.admin(restrict("kmsuser"));
        assert!(matches!(answer, Answer::User(_)), "{}", describe(&answer));
    }

    fn review(&mut self) -> UserReview {
        let Answer::UserReview(review) = self.admin(Ask::ReviewUser(named("kmsuser"))) else {
            panic!("no review")
        };
        review
    }

    fn visible(&mut self) -> Vec<u64> {
        let Answer::Found(found) = self.kms(Ask::FindObjects(FindObjects::default())) else {
            panic!("no search")
        };
        found.numbers
    }
}

#[test]
fn a_restricted_user_does_what_kms_needs() {
    let mut fixture = Fixture::new();
    fixture.restrict();
    let key = made(fixture.kms(generate(&[])));
    let sealed = data(fixture.kms(Ask::Encrypt(envelope(&key, b"text"))));
    assert_eq!(data(fixture.kms(Ask::Decrypt(envelope(&key, &sealed)))), b"text");
    assert_eq!(data(fixture.kms(Ask::Random(9))).len(), 9);
    assert_eq!(fixture.visible(), [key.number]);
    assert_eq!(
        fixture.review(),
        UserReview { restricted: true, objects: 1, ..UserReview::default() }
    );
    expect_done(fixture.kms(Ask::DestroyObject(key)));
    let change = ChangePassword {
        user: "kmsuser".to_owned(),
        role: Role::CryptoUser.number(),
        password: "another password".to_owned(),
        present: PASSWORD.to_owned(),
    };
    assert!(matches!(fixture.kms(Ask::ChangePassword(change)), Answer::User(_)));
    expect_error(fixture.kms(import()), Error::RoleRefused);
    expect_done(fixture.kms(Ask::LogOut(Empty {})));
}

#[test]
#[expect(clippy::too_many_lines, reason = "one table of attempts")]
fn each_way_to_learn_or_plant_a_key_ends_with_the_restriction() {
    let mut fixture = Fixture::new();
    let usage = [(A::Wrap, true), (A::Unwrap, true), (A::Derive, true)];
    let (tool, target) = (
        made(fixture.kms(generate(&usage))),
        made(fixture.kms(generate(&[(A::Extractable, true)]))),
    );
    let (key, kwp) = (Some(tool.clone()), plain(Mechanism::AesKeyWrapKwp));
    let wrap = Ask::WrapKey(WrapKey {
        wrapping_key: key.clone(),
        key: Some(target),
        mechanism: kwp.clone(),
    });
    let wrapped = data(fixture.kms(wrap.clone()));
    let curve = template(&[]).with(Attribute::new(A::EcParams, Curve::P256.ec_params()));
    let relabel = Some(Template::default().with(Attribute::new(A::Label, "other")));
    let object = || ObjectAndTemplate { object: key.clone(), template: relabel.clone() };
    let using = |mechanism| Operation { mechanism: plain(mechanism), ..envelope(&tool, &[0; 16]) };
    let (role, flag) = (Error::RoleRefused, |flag: A| Error::TemplateInconsistent(flag.number()));
    let attempts = [
        (generate(&[(A::Extractable, true)]), flag(A::Extractable)),
        (generate(&[(A::Sensitive, false)]), flag(A::Sensitive)),
        (generate(&[(A::Token, false)]), flag(A::Token)),
        (generate(&[(A::Private, false)]), flag(A::Private)),
        (generate(&[(A::Wrap, true)]), flag(A::Wrap)),
        (generate(&[(A::Unwrap, true)]), flag(A::Unwrap)),
        (generate(&[(A::Derive, true)]), flag(A::Derive)),
        (
            generate_from(template(&[]).with(Attribute::new(A::SharedUsers, "app"))),
            flag(A::SharedUsers),
        ),
        (import(), role),
        (from_password(), role),
        (wrap, role),
        (share(&tool, "app", true), role),
        (Ask::CopyObject(object()), role),
        (Ask::SetAttributes(object()), role),
        (Ask::Encrypt(using(Mechanism::AesEcb)), role),
        (Ask::Decrypt(using(Mechanism::AesEcb)), role),
        (Ask::Sign(using(Mechanism::AesCmac)), role),
        (Ask::AttestKey(AttestKey { key: key.clone(), nonce: Vec::new() }), role),
        (Ask::ListUsers(Empty {}), role),
        (Ask::Quorum(QuorumRequest { ask: Some(QuorumAsk::ListTokens(Empty {})) }), role),
        (
            Ask::UnwrapKey(UnwrapKey {
                unwrapping_key: key.clone(),
                mechanism: kwp,
                wrapped: wrapped.into(),
                template: Some(aes()),
            }),
            role,
        ),
        (
            Ask::GenerateKeyPair(GenerateKeyPair {
                mechanism: plain(Mechanism::EcKeyPairGen),
                public: Some(curve),
                private: None,
            }),
            role,
        ),
        (
            Ask::ExportReplica(ExportReplica {
                destination: vec![1; 16],
                subject: Some(ReplicaSubject::Key(tool.number)),
            }),
            role,
        ),
    ];
    for (number, (ask, _)) in attempts.iter().enumerate() {
        let answer = fixture.kms(ask.clone());
        assert!(!matches!(answer, Answer::Error(_)), "{number}: {}", describe(&answer));
    }
    fixture.restrict();
    for (number, (ask, refusal)) in attempts.into_iter().enumerate() {
        assert_eq!(describe(&fixture.kms(ask)), refusal.to_string(), "{number}");
    }
    let derive = DeriveKey { base_key: key, ..DeriveKey::default() };
    for ask in [
        Ask::DeriveKey(derive.clone()),
        Ask::Encapsulate(derive),
        Ask::Decapsulate(UnwrapKey::default()),
        Ask::ImportReplica(Vec::new()),
    ] {
        expect_error(fixture.kms(ask), role);
    }
}

#[test]
fn keys_from_before_the_restriction_are_reported_and_protect_no_new_data() {
    let mut fixture = Fixture::new();
    let readable = [(A::Extractable, true), (A::Sensitive, false)];
    let [sound, shared, extractable, withdrawn, imported, guessable] = [
        generate(&[]),
        generate(&[]),
        generate(&readable),
        generate(&[(A::Extractable, true)]),
        import(),
        from_password(),
    ]
    .map(|ask| made(fixture.kms(ask)));
    let session = made(fixture.kms(generate(&[(A::Token, false), readable[0], readable[1]])));
    let template = Some(flags(&[(A::Extractable, false)]));
    expect_done(
        fixture.kms(Ask::SetAttributes(ObjectAndTemplate {
            object: Some(withdrawn.clone()),
            template,
        })),
    );
    expect_done(fixture.kms(share(&shared, "app", true)));
    let foreign = made(fixture.app(generate(&[])));
    expect_done(fixture.app(share(&foreign, "kmsuser", true)));
    let exposed = [&extractable, &withdrawn, &imported, &guessable];
    let sealed = exposed.map(|key| data(fixture.kms(Ask::Encrypt(envelope(key, b"text")))));
    assert!(fixture.visible().contains(&foreign.number));

    fixture.restrict();
    let review = fixture.review();
    let found =
        review.keys.iter().map(|it| (it.number, it.extractable, it.imported, &*it.shared_with));
    let expected = [
        (shared.number, false, false, "app"),
        (extractable.number, true, false, ""),
        (withdrawn.number, true, false, ""),
        (imported.number, false, true, ""),
        (guessable.number, false, true, ""),
        (foreign.number, false, false, "kmsuser"),
    ];
    assert_eq!((found.collect::<Vec<_>>(), review.objects), (expected.to_vec(), 6));
    data(fixture.kms(Ask::Encrypt(envelope(&sound, b"text"))));
    for (key, sealed) in exposed.into_iter().zip(sealed) {
        expect_error(fixture.kms(Ask::Encrypt(envelope(key, b"text"))), Error::RoleRefused);
        assert_eq!(data(fixture.kms(Ask::Decrypt(envelope(key, &sealed)))), b"text");
    }
    let read = |key: &ObjectReference| {
        let attributes = vec![A::Value.number()];
        Ask::GetAttributes(GetAttributes { object: Some(key.clone()), attributes })
    };
    let Answer::Attributes(value) = fixture.kms(read(&extractable)) else { panic!() };
    assert_eq!(
        value.attributes[0].error,
        Some(Error::AttributeSensitive(A::Value.number()).into())
    );
    expect_error(fixture.kms(read(&session)), Error::SessionKeyVoid);
    expect_error(fixture.kms(Ask::Encrypt(envelope(&session, b""))), Error::SessionKeyVoid);
    assert!(!fixture.visible().contains(&foreign.number));
    expect_error(fixture.kms(Ask::Decrypt(envelope(&foreign, b""))), Error::KeyHandleInvalid);

    // Both sides can withdraw a share, and neither can grant one.
    expect_done(fixture.kms(share(&shared, "app", false)));
    expect_done(fixture.app(share(&foreign, "kmsuser", false)));
    expect_error(fixture.app(share(&foreign, "kmsuser", true)), Error::ShareInvalid);
    let with_kms = self::template(&[]).with(Attribute::new(A::SharedUsers, "kmsuser"));
    expect_error(fixture.app(generate_from(with_kms)), Error::ShareInvalid);
}

#[test]
fn a_write_that_was_proposed_before_the_restriction_is_refused_when_it_is_applied() {
    let mut fixture = Fixture::new();
    let [own, foreign] = [made(fixture.kms(generate(&[]))), made(fixture.app(generate(&[])))];
    let asks =
        [generate(&[(A::Extractable, true)]), import(), from_password(), share(&own, "app", true)];
    let late = asks.map(|ask| fixture.kms.begin(&fixture.hsm, ask));
    let sound = fixture.kms.begin(&fixture.hsm, generate(&[]));
    let gift = fixture.app.begin(&fixture.hsm, share(&foreign, "kmsuser", true));
    fixture.restrict();
    for begun in late {
        expect_error(fixture.kms.complete(&mut fixture.hsm, begun), Error::RoleRefused);
    }
    made(fixture.kms.complete(&mut fixture.hsm, sound));
    expect_error(fixture.app.complete(&mut fixture.hsm, gift), Error::ShareInvalid);
}

#[test]
fn the_restriction_is_an_admins_audited_choice_and_lasts_until_the_user_is_deleted() {
    let mut fixture = Fixture::new();
    expect_error(fixture.app(restrict("kmsuser")), Error::RoleRefused);
    expect_error(fixture.app(Ask::ReviewUser(named("kmsuser"))), Error::RoleRefused);
    let admin = NamedUser { user: "admin".to_owned(), role: Role::Admin.number() };
    expect_error(fixture.admin(Ask::RestrictUser(admin)), Error::UserNotFound);
    fixture.restrict();
    let Answer::AuditLog(log) = fixture.admin(Ask::ReadAuditLog(0)) else { panic!() };
    let entry = log.entries.last().unwrap();
    assert_eq!(
        (entry.operation, &*entry.target),
        (AuditOperation::RestrictUser.number(), "crypto-user:kmsuser")
    );
    for snapshot in [false, true] {
        let mut restarted = fixture.hsm.restart(snapshot);
        assert_eq!(restarted.state_hash(), fixture.hsm.state_hash());
        let answer = restarted.log_in("kmsuser", Role::CryptoUser).ask(&mut restarted, import());
        expect_error(answer, Error::RoleRefused);
    }
    made(fixture.app(import()));
    fixture.admin(Ask::DeleteUser(named("kmsuser")));
    fixture.hsm.create_user("kmsuser", Role::CryptoUser);
    assert!(!fixture.review().restricted);
}
