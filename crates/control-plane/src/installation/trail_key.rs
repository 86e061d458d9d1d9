//! The RSA key in the first service cluster that signs the trail's digests.

use casemate_sdk::{AttributeType, Attributes, KeyPairSpec, MechanismType, Object};

use super::Installation;
use super::service_access::Session;
use crate::site::error::{Result, invalid};

/// If the key is destroyed, the next digest generates another.
const LABEL: &str = "trail-digests";

/// The same key for every front end, even if two have generated one.
fn find(session: &Session) -> Result<Option<Object>> {
    let found = session.client.find(Attributes::new().label(LABEL))?;
    Ok(found.into_iter().min_by_key(Object::reference))
}

impl Installation {
    /// The key's `SubjectPublicKeyInfo`. It generates the key if there is none.
    pub fn trail_public_key(&self) -> Result<Vec<u8>> {
        let session = self.session()?;
        let key = match find(&session)? {
            Some(key) => key,
            None => {
                let private = Attributes::new().label(LABEL).token(true).extractable(false);
                let private = private.with_flag(AttributeType::Sign, true);
                let spec = KeyPairSpec::Rsa { bits: 2048 };
                session.client.generate_key_pair(spec, Attributes::new(), private)?.private.into()
            }
        };
        Ok(session.client.public_key_der(&key)?.to_vec())
    }

    /// Destroys the key, so that the next digest is signed with a new one. Earlier digests stay
    /// verifiable, because the database keeps every public key. It can be repeated.
    pub fn replace_trail_key(&self) -> Result<()> {
        let session = self.session()?;
        for key in session.client.find(Attributes::new().label(LABEL))? {
            session.client.destroy(&key)?;
        }
        Ok(())
    }

    /// Signs with PKCS #1 v1.5 and SHA-256.
    pub fn sign_for_trail(&self, message: &[u8]) -> Result<Vec<u8>> {
        let session = self.session()?;
        let key = find(&session)?.ok_or_else(|| invalid("the trail's key was destroyed"))?;
        Ok(session.client.sign(&key, MechanismType::Sha256RsaPkcs, message)?.to_vec())
    }

    /// The time for a digest, in Unix milliseconds. A digest from the future would hold up all
    /// later ones, so this fails unless the HSMs confirm the clock.
    pub fn trail_time(&self) -> Result<i64> {
        self.agreed_time()?.ok_or_else(|| invalid("the HSMs do not confirm this machine's clock"))
    }
}
