//! RSA decryption in the HSM, and encryption with the public half.

use std::sync::Arc;

use casemate_crypto::{Secret, constant_time_eq, rsa};
use casemate_sdk::{Buffer, Mechanism, MechanismType, Oaep, Parameters};

use crate::digest::{Digest, SHA_1};
use crate::error::{Error, Result};
use crate::key::Key;
use crate::operation::Operation;
use crate::parameters::{Padding, Value};
use crate::public_key::PublicKey;

const PREMASTER_BYTES: usize = 48;

/// One decryption or encryption.
#[derive(Clone)]
pub(crate) struct Decryption {
    key: Arc<Key>,
    padding: Padding,
    digest: &'static Digest,
    mgf: Option<&'static Digest>,
    label: Vec<u8>,
    /// The versions with which a premaster secret may begin.
    tls_versions: [Option<u16>; 2],
}

impl Operation for Decryption {
    fn new(key: Arc<Key>) -> Self {
        Self {
            key,
            padding: Padding::Pkcs1,
            digest: SHA_1,
            mgf: None,
            label: Vec::new(),
            tls_versions: [None; 2],
        }
    }

    fn output_bytes_max(&self) -> usize {
        if self.padding == Padding::Tls {
            PREMASTER_BYTES
        } else {
            self.key.public.output_bytes_max()
        }
    }

    fn set(&mut self, name: &str, value: &Value) -> Result<()> {
        const PADDINGS: [Padding; 4] = [Padding::Pkcs1, Padding::Oaep, Padding::None, Padding::Tls];
        match name {
            "pad-mode" => self.padding = Padding::parse(value, &PADDINGS)?,
            "digest" => self.digest = Digest::named(value.as_text()?)?,
            "mgf1-digest" => self.mgf = Some(Digest::named(value.as_text()?)?),
            "oaep-label" => self.label = value.as_bytes()?.to_vec(),
            "tls-client-version" => self.tls_versions[0] = value.as_integer()?.try_into().ok(),
            "tls-negotiated-version" => self.tls_versions[1] = value.as_integer()?.try_into().ok(),
            _ => {}
        }
        Ok(())
    }

    fn get(&self, name: &str) -> Result<Option<Value>> {
        Ok(match name {
            "pad-mode" => Some(self.padding.value()),
            "digest" => Some(Value::text(self.digest.name())),
            "mgf1-digest" => Some(Value::text(self.mgf().name())),
            _ => None,
        })
    }
}

impl Decryption {
    fn mgf(&self) -> &'static Digest {
        self.mgf.unwrap_or(self.digest)
    }

    /// Returns the request that decrypts `ciphertext`, which any thread can run.
    pub(crate) fn decrypt(
        &self,
        ciphertext: Vec<u8>,
    ) -> impl Fn() -> Result<Buffer> + Send + Sync + use<> {
        let mechanism = match self.padding {
            Padding::Oaep => {
                let label = self.label.clone();
                let oaep = Oaep { hash: self.digest.hash, mgf: self.mgf().hash, label };
                Mechanism::new(MechanismType::RsaPkcsOaep, Parameters::Oaep(oaep))
            }
            Padding::None => MechanismType::RsaX509.into(),
            _ => MechanismType::RsaPkcs.into(),
        };

        let Self { key, padding, tls_versions, .. } = self.clone();
        move || {
            let plaintext =
                key.call(|client, object| client.decrypt(object, &mechanism, &ciphertext))?;
            Ok(if padding == Padding::Tls {
                premaster(&plaintext, tls_versions)
            } else {
                plaintext
            })
        }
    }

    pub(crate) fn encrypt(&self, plaintext: &[u8]) -> Result<Vec<u8>> {
        let PublicKey::Rsa { modulus, exponent } = &self.key.public else {
            return Err(Error::unsupported("encryption without RSA"));
        };
        let key = rsa::PublicKey::new(modulus, exponent)?;
        let oaep = rsa::Oaep { hash: self.digest.local, mgf: self.mgf().local, label: &self.label };
        Ok(match self.padding {
            Padding::Oaep => key.encrypt_oaep(oaep, plaintext),
            Padding::None => key.raw(plaintext),
            _ => key.encrypt_pkcs1(plaintext),
        }?)
    }
}

/// Replaces a premaster secret of a wrong length or version by a random one, without a branch on its content (RFC
/// 5246, section 7.4.7.1). A wrong padding looks the same, because the HSM then returns a synthetic plaintext.
fn premaster(plaintext: &[u8], versions: [Option<u16>; 2]) -> Buffer {
    let random = Secret::random(PREMASTER_BYTES);
    let byte = |index| plaintext.get(index).copied().unwrap_or_default();

    let is_version = |version: u16| constant_time_eq(&version.to_be_bytes(), &[byte(0), byte(1)]);
    let has_version = versions.into_iter().flatten().fold(false, |any, it| any | is_version(it));
    let is_valid = has_version & (plaintext.len() == PREMASTER_BYTES);
    let mask = std::hint::black_box(u8::from(is_valid).wrapping_neg());

    let chosen =
        random.expose().iter().enumerate().map(|(at, it)| (byte(at) & mask) | (it & !mask));
    Vec::from_iter(chosen).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_premaster_secret_of_a_wrong_length_or_version_becomes_random() {
        let sent = |minor, length: usize| [vec![3, minor], vec![9; length - 2]].concat();
        let read = |sent: &[u8], second| premaster(sent, [Some(0x0303), second]).to_vec();

        assert_eq!(read(&sent(3, 48), None), sent(3, 48));
        assert_eq!(read(&sent(1, 48), Some(0x0301)), sent(1, 48));
        for wrong in [sent(1, 48), sent(3, 47), sent(3, 49), Vec::new()] {
            assert_eq!(read(&wrong, None).len(), PREMASTER_BYTES);
            assert_ne!(read(&wrong, None), read(&wrong, None));
        }
    }
}
