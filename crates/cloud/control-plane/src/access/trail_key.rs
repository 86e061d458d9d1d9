//! The RSA key in the first service cluster that signs the trail's digests.

use std::sync::Arc;

use casemate_aws_wire::UnixMillis;
use casemate_sdk::{AttributeType, Attributes, KeyPairSpec, MechanismType, Object};

use super::service::{ServiceAccess, Session};
use crate::agreed_clock::AgreedClock;
use crate::context::Context;
use crate::context::credentials::Logins;
use crate::context::error::{Result, invalid};

/// If the key is destroyed, the next digest generates another.
const LABEL: &str = "trail-digests";

/// After a rotation it depends on the new secret, so that a thief of the earlier login cannot have
/// planted a key under it.
fn label(logins: Logins<'_>) -> Attributes {
    match logins.number {
        0 => Attributes::new().label(LABEL),
        _ => Attributes::new().label(&format!("{LABEL}-{:.16}", logins.derive(LABEL).as_str())),
    }
}

/// The same key for every front end, even if two have generated one.
fn find(session: &Session, logins: Logins<'_>) -> Result<Option<Object>> {
    Ok(session.client.find(label(logins))?.into_iter().min_by_key(Object::reference))
}

fn generate(session: &Session, logins: Logins<'_>) -> Result<Object> {
    let private = label(logins).token(true).extractable(false);
    let private = private.with_flag(AttributeType::Sign, true);
    let spec = KeyPairSpec::Rsa { bits: 2048 };
    Ok(session.client.generate_key_pair(spec, Attributes::new(), private)?.private.into())
}

/// Signs and dates the trail's digests.
pub struct TrailKey {
    pub(crate) context: Arc<Context>,
    pub(crate) access: Arc<ServiceAccess>,
    pub(crate) clock: Arc<AgreedClock>,
}

impl TrailKey {
    /// The key of the newest version that has one. So front ends at different stages of a
    /// rotation change keys at the same moment.
    fn find_newest(&self, session: &Session) -> Result<Option<Object>> {
        let mut accepted = self.context.credentials.accepted();
        accepted.sort_by_key(|it| it.number);
        accepted.into_iter().rev().find_map(|it| find(session, it).transpose()).transpose()
    }

    /// The key's `SubjectPublicKeyInfo`. It generates the key if there is none.
    pub fn public_key(&self) -> Result<Vec<u8>> {
        let credentials = &**self.context.credentials;
        // Only a rotation generates the next key, once the old login has ended.
        let oldest = credentials.accepted().into_iter().min_by_key(|it| it.number);

        self.access.with_session(|session| {
            let key = match self.find_newest(session)? {
                Some(key) => key,
                None => generate(session, oldest.unwrap_or_else(|| credentials.current()))?,
            };
            Ok(session.client.public_key_der(&key)?.to_vec())
        })
    }

    /// Generates the key of the current credentials, which signs the next digest. Earlier digests
    /// stay verifiable, because the database keeps every public key. It can be repeated.
    pub fn replace(&self) -> Result<()> {
        let current = self.context.credentials.current();
        self.access.with_session(|session| match find(session, current)? {
            Some(_) => Ok(()),
            None => generate(session, current).map(drop),
        })
    }

    /// Signs with PKCS #1 v1.5 and SHA-256.
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>> {
        self.access.with_session(|session| {
            let key = self.find_newest(session)?;
            let key = key.ok_or_else(|| invalid("the trail's key was destroyed"))?;
            Ok(session.client.sign(&key, MechanismType::Sha256RsaPkcs, message)?.to_vec())
        })
    }

    /// The time for a digest. It fails unless the clocks agree. Unlike a
    /// deletion, a digest does not wait after a jump, which a long outage also looks like.
    pub fn time(&self) -> Result<UnixMillis> {
        let agreed = self.clock.read()?.agreed().ok();
        agreed.ok_or_else(|| invalid("the HSMs do not confirm this machine's clock"))
    }
}
