//! No request can cause the error state, because any crypto user could then stop every HSM.

use casemate_crypto::{ml_kem, self_test};
use casemate_protocol::messages::{Answer, Ask, GenerateKeyPair};
use casemate_protocol::{
    Attribute, AttributeType as A, Curve, Error, KeyType, Mechanism, ObjectClass, Template,
};

use crate::keys::{User, plain};

fn import(key_type: KeyType, attributes: impl IntoIterator<Item = Attribute>) -> Ask {
    let class = Attribute::number(A::Class, ObjectClass::PrivateKey.number());
    let key =
        Template::default().with(class).with(Attribute::number(A::KeyType, key_type.number()));
    Ask::CreateObject(attributes.into_iter().fold(key, Template::with))
}

#[test]
fn a_bad_imported_key_or_exponent_never_causes_the_error_state() {
    let value = |bytes: &[u8]| Attribute::new(A::Value, bytes);
    let p256 = || Attribute::new(A::EcParams, Curve::P256.ec_params());
    let first_set = || Attribute::number(A::ParameterSet, 1);
    let key = ml_kem::PrivateKey::from_seed(ml_kem::ParameterSet::MlKem512, &[7; 64]).unwrap();
    // Its secret vector no longer fits its public key.
    let mut mismatched = key.expanded().unwrap().expose().to_vec();
    mismatched[..64].fill(0);
    let halves = [A::Prime1, A::Prime2, A::Exponent1, A::Exponent2, A::Coefficient];
    let rsa = halves.map(|it| Attribute::new(it, [0xc5; 128])).into_iter().chain([
        Attribute::new(A::Modulus, [0xc5; 256]),
        Attribute::new(A::PublicExponent, [1, 0, 1]),
        Attribute::new(A::PrivateExponent, [0x45; 256]),
    ]);
    let huge_exponent = Template::default()
        .with(Attribute::number(A::ModulusBits, 2048))
        .with(Attribute::new(A::PublicExponent, [0xff; 8]));
    let mut user = User::new();
    for (ask, expected) in [
        (import(KeyType::Ec, [p256(), value(&[0xff; 32])]), Error::KeyWeak),
        (import(KeyType::Rsa, rsa), Error::KeyWeak),
        (import(KeyType::MlKem, [first_set(), value(&mismatched)]), Error::KeyWeak),
        (import(KeyType::MlDsa, [first_set(), value(&[0xff; 2_560])]), Error::KeyWeak),
        (
            Ask::GenerateKeyPair(GenerateKeyPair {
                mechanism: plain(Mechanism::RsaPkcsKeyPairGen),
                public: Some(huge_exponent),
                private: None,
            }),
            Error::AttributeValueInvalid(A::PublicExponent.number()),
        ),
    ] {
        let Answer::Error(error) = user.ask(ask) else { panic!("a bad key was accepted") };
        assert_eq!((Error::from(error), self_test::failure()), (expected, None));
    }
}
