//! The stored size of objects, and its limit.

use casemate_protocol::messages::{Answer, Ask, ObjectAndTemplate, ObjectReference};
use casemate_protocol::{Attribute, AttributeType, Curve, Error, ObjectClass, Template, limits};

use crate::keys::{User, flags};
use crate::one_hsm::{describe, expect_done, expect_error};

fn bytes(attribute: AttributeType, length: usize) -> Template {
    Template::default().with(Attribute::new(attribute, vec![7; length]))
}

/// Setting attributes one at a time must not grow an object beyond the limit for creating it.
#[test]
fn no_object_grows_beyond_its_limit() {
    let mut user = User::new();
    let data = flags(&[(AttributeType::Token, true)])
        .with(Attribute::number(AttributeType::Class, ObjectClass::Data.number()));
    let Answer::Made(made) = user.ask(Ask::CreateObject(data)) else { panic!("no object") };
    let object: ObjectReference = made.object.unwrap();
    let set = |template| {
        Ask::SetAttributes(ObjectAndTemplate {
            object: Some(object.clone()),
            template: Some(template),
        })
    };
    let most = limits::ATTRIBUTE_VALUE_BYTES_MAX;
    expect_done(user.ask(set(bytes(AttributeType::Label, 1))));
    expect_done(user.ask(set(bytes(AttributeType::Application, most))));
    expect_error(
        user.ask(set(bytes(AttributeType::ObjectIdentifier, most))),
        Error::ObjectTooLarge,
    );
    expect_error(
        user.ask(set(bytes(AttributeType::ObjectIdentifier, most + 1))),
        Error::AttributeValueInvalid(AttributeType::ObjectIdentifier.number()),
    );
}

/// A million keys may be held in memory.
#[test]
fn a_private_key_takes_little_more_than_an_aes_key() {
    let mut user = User::new();
    let (_, ec) = user.ec_pair(Curve::P256);
    let (_, rsa) = user.rsa_pair(flags(&[(AttributeType::Token, true)]));
    let aes = user.aes(flags(&[(AttributeType::Token, true)]));
    let [aes, ec, rsa] = [aes, ec, rsa].map(|key| match user.ask(Ask::ObjectSize(key)) {
        Answer::Number(bytes) => bytes,
        answer => panic!("{}", describe(&answer)),
    });
    assert!(ec <= aes + 128, "{ec} bytes, and {aes} of an AES key");
    // Its modulus and one prime.
    assert!(rsa <= aes + 256 + 128, "{rsa} bytes, and {aes} of an AES key");
}
