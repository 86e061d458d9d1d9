//! A drill detects a key whose material does not match its header.

use casemate_protocol::identity::ObjectNumber;
use casemate_protocol::messages::{
    Answer, Ask, GenerateKey, GenerateKeyPair, MechanismUse, ObjectReference,
};
use casemate_protocol::{Attribute, AttributeType, Curve, Error, Mechanism, Role, Template};

use super::one_hsm::{Connection, Hsm, describe};
use crate::commands::objects::Sealed;
use crate::handlers::backup::drill::try_key;
use crate::handlers::objects::access::seal_token;
use crate::sealing::purpose::Purpose;
use crate::state::objects::material::Draft;
use crate::state::objects::object::Object;

pub(super) fn by(mechanism: Mechanism) -> Option<MechanismUse> {
    Some(MechanismUse { mechanism: mechanism.number(), parameter: None })
}

pub(super) fn token() -> Template {
    Template::default().with(Attribute::flag(AttributeType::Token, true))
}

fn number(object: Option<ObjectReference>) -> ObjectNumber {
    ObjectNumber(object.unwrap().number)
}

fn secret(hsm: &mut Hsm, user: &mut Connection) -> ObjectNumber {
    let template = token().with(Attribute::number(AttributeType::ValueLen, 32));
    let ask = GenerateKey { mechanism: by(Mechanism::AesKeyGen), template: Some(template) };
    match user.ask(hsm, Ask::GenerateKey(ask)) {
        Answer::Made(made) => number(made.object),
        answer => panic!("{}", describe(&answer)),
    }
}

fn private(hsm: &mut Hsm, user: &mut Connection, by_: Mechanism, of: Attribute) -> ObjectNumber {
    let (public, private) = (Some(token().with(of)), Some(token()));
    let ask = GenerateKeyPair { mechanism: by(by_), public, private };
    match user.ask(hsm, Ask::GenerateKeyPair(ask)) {
        Answer::PairMade(pair) => number(pair.private.unwrap().object),
        answer => panic!("{}", describe(&answer)),
    }
}

/// Returns a validly sealed object with the header of `one` and the material of `other`.
fn swapped(hsm: &Hsm, one: ObjectNumber, other: ObjectNumber) -> Object {
    let (keyring, objects) = (hsm.reader.keyring(), &hsm.applier.state.objects);
    let header = objects.get(one).unwrap().header();
    let material = keyring.open(Purpose::Token, objects.get(other).unwrap().bytes()).unwrap();
    let draft = Draft { header, material: material.plaintext };
    let Sealed { sealed, bytes } = seal_token(&hsm.applier.state, &keyring, &draft).unwrap();
    Object::new(one, sealed, bytes).unwrap()
}

#[test]
fn drill_detects_material_that_does_not_match_its_header() {
    let mut hsm = Hsm::active();
    let mut user = hsm.log_in("app", Role::CryptoUser);
    let (hsm, user) = (&mut hsm, &mut user);
    let curve = || Attribute::new(AttributeType::EcParams, Curve::P256.ec_params());
    let bits = || Attribute::number(AttributeType::ModulusBits, 2_048);
    let pairs = [
        [secret(hsm, user), secret(hsm, user)],
        [(); 2].map(|()| private(hsm, user, Mechanism::EcKeyPairGen, curve())),
        [(); 2].map(|()| private(hsm, user, Mechanism::RsaPkcsKeyPairGen, bits())),
    ];
    for [one, other] in pairs {
        let keyring = hsm.reader.keyring();
        let sound = hsm.applier.state.objects.get(one).unwrap();
        assert_eq!(try_key(&keyring, sound), Ok(()));
        let found = try_key(&keyring, &swapped(hsm, one, other));
        assert!(matches!(found, Err(Error::KeyWeak | Error::SignatureInvalid)), "{found:?}");
    }
}
