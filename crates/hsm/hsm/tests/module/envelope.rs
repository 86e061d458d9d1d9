//! `CKM_CASEMATE_AES_ENVELOPE`. `tests/pkcs11/abi/cloudhsm.c` checks its format against OpenSSL.

use casemate_crypto::aes::ENVELOPE_OVERHEAD_BYTES;
use casemate_protocol::messages::{
    Answer, Ask, Envelope, MechanismUse, ObjectReference, Operation, Parameter,
};
use casemate_protocol::{Error, Mechanism};

use crate::keys::{User, flags};
use crate::one_hsm::expect_error;

fn operation(key: &ObjectReference, envelope: Envelope, data: &[u8]) -> Operation {
    let parameter = Some(Parameter::Envelope(envelope));
    Operation {
        key: Some(key.clone()),
        mechanism: Some(MechanismUse { mechanism: Mechanism::AesEnvelope.number(), parameter }),
        data: data.to_vec().into(),
        ..Operation::default()
    }
}

fn context() -> Envelope {
    Envelope { aad: b"context".to_vec(), ..Envelope::default() }
}

fn output(answer: Answer) -> Vec<u8> {
    let Answer::Data(data) = answer else { panic!("no data") };
    data.data.to_vec()
}

#[test]
fn every_byte_the_key_and_the_aad_are_authenticated() {
    let mut user = User::new();
    let (key, other) = (user.aes(flags(&[])), user.aes(flags(&[])));
    let envelope = output(user.ask(Ask::Encrypt(operation(&key, context(), b"text"))));
    assert_eq!(output(user.ask(Ask::Decrypt(operation(&key, context(), &envelope)))), b"text");
    let mut refused =
        |operation| expect_error(user.ask(Ask::Decrypt(operation)), Error::EncryptedDataInvalid);
    refused(operation(&other, context(), &envelope));
    refused(operation(&key, Envelope::default(), &envelope));
    for at in 0..envelope.len() {
        let mut modified = envelope.clone();
        modified[at] ^= 1;
        refused(operation(&key, context(), &modified));
        refused(operation(&key, context(), &envelope[..at]));
    }
}

#[test]
fn a_data_key_follows_its_envelope() {
    let mut user = User::new();
    let key = user.aes(flags(&[]));
    let generate = |data_key_bytes, omit_plaintext, input| {
        let envelope = Envelope { data_key_bytes, omit_plaintext, ..context() };
        Ask::Encrypt(operation(&key, envelope, input))
    };
    let decrypt = |envelope: &[u8]| Ask::Decrypt(operation(&key, context(), envelope));
    let both = output(user.ask(generate(1024, false, &[])));
    let (envelope, data_key) = both.split_at(ENVELOPE_OVERHEAD_BYTES + 1024);
    assert_eq!(output(user.ask(decrypt(envelope))), data_key);

    let alone = output(user.ask(generate(1024, true, &[])));
    assert_eq!(alone.len(), envelope.len());
    assert_ne!(output(user.ask(decrypt(&alone))), data_key);

    let invalid = Error::MechanismParameterInvalid(Mechanism::AesEnvelope.number());
    expect_error(user.ask(generate(1025, false, &[])), invalid);
    expect_error(user.ask(generate(32, false, &[1])), invalid);
}
