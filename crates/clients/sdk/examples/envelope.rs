//! Envelope encryption: each message gets its own data key, wrapped under a stored master key.
//!
//! Usage: `envelope encrypt|decrypt < INPUT > OUTPUT`. Neither key is ever in this process in the
//! clear. An envelope is the wrapped data key, the IV, and the AES-GCM ciphertext with its tag.

use std::io::{self, Read as _, Write as _};

use casemate_sdk::AttributeType::{Decrypt, Encrypt, Unwrap, Wrap};
use casemate_sdk::{
    Attributes, Buffer, Client, Credentials, Error, KeySpec, KeyType, Mechanism, MechanismType,
    ObjectClass, Refusal,
};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const MASTER: &str = "example-master";
const CONTEXT: &[u8] = b"example envelope, version 1";
const WRAPPED_KEY_LEN: usize = 40;

fn encrypt(client: &Client, plaintext: &[u8]) -> Result<Buffer> {
    let master = match client.find_secret_key(MASTER) {
        Err(Error::Refused(Refusal::ObjectNotFound)) => {
            // A master key that could decrypt would reveal the keys it has wrapped.
            let usage = Attributes::new().with_flag(Encrypt, false).with_flag(Decrypt, false);
            let usage = usage.with_flag(Wrap, true).with_flag(Unwrap, true);
            client.generate_key(KeySpec::Aes256, usage.label(MASTER).token(true))?
        }
        found => found?,
    };
    // A session key: the cluster stores nothing for it.
    let usage = Attributes::new().extractable(true).with_flag(Encrypt, true);
    let data_key = client.generate_key(KeySpec::Aes256, usage)?;
    let wrapped = client.wrap_key(&master, MechanismType::AesKeyWrap, &data_key)?;
    let ciphertext = client.encrypt(&data_key, Mechanism::aes_gcm(CONTEXT), plaintext)?;
    let iv = ciphertext.iv.ok_or("the HSM returned no IV")?;
    Ok([&wrapped.data[..], &iv, &ciphertext.data].concat().into())
}

fn decrypt(client: &Client, envelope: &[u8]) -> Result<Buffer> {
    let (wrapped, rest) = envelope.split_at_checked(WRAPPED_KEY_LEN).ok_or("truncated")?;
    let (iv, ciphertext) = rest.split_at_checked(Mechanism::GENERATED_IV_LEN).ok_or("truncated")?;
    let master = client.find_secret_key(MASTER)?;
    let aes = Attributes::new().class(ObjectClass::SecretKey).key_type(KeyType::Aes);
    let usage = aes.with_flag(Decrypt, true);
    let data_key = client.unwrap_key(&master, MechanismType::AesKeyWrap, wrapped, usage)?;
    Ok(client.decrypt(&data_key, Mechanism::aes_gcm_with_iv(iv, CONTEXT), ciphertext)?)
}

fn main() -> Result<()> {
    let operation = match std::env::args().nth(1).as_deref() {
        Some("encrypt") => encrypt,
        Some("decrypt") => decrypt,
        _ => return Err("usage: envelope encrypt|decrypt < INPUT > OUTPUT".into()),
    };
    let client = Client::connect()?;
    client.login(&Credentials::from_env()?)?;
    let mut input = Vec::new();
    io::stdin().read_to_end(&mut input)?;
    io::stdout().write_all(&operation(&client, &input)?)?;
    Ok(client.logout()?)
}
