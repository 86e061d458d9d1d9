//! The RSA key that signs the digests of the event trail. The first service cluster holds the key.

use std::sync::Arc;

use casemate_aws_wire::UnixMillis;
use casemate_sdk::{AttributeType, Attributes, KeyPairSpec, MechanismType, Object};

use super::service::{ServiceAccess, Session};
use crate::agreed_clock::AgreedClock;
use crate::context::Context;
use crate::context::credentials::Logins;
use crate::context::error::{Result, invalid};

/// The key's label. If the key is destroyed, a new one is generated for the next digest.
const LABEL: &str = "trail-digests";

/// Returns the key's label for one version of the secrets.
///
/// After a rotation the label depends on the new secret, so that a thief of the earlier login
/// cannot have planted a key under that label.
fn label(logins: Logins<'_>) -> Attributes {
    match logins.number {
        0 => Attributes::new().label(LABEL),
        _ => Attributes::new().label(&format!("{LABEL}-{:.16}", logins.derive(LABEL).as_str())),
    }
}

/// Finds the key of one version. If two front ends have each generated a key, all front ends pick
/// the same one.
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
    /// Finds the key of the newest accepted version that has a key. Front ends at different stages
    /// of a rotation therefore switch keys at the same moment.
    fn find_newest(&self, session: &Session) -> Result<Option<Object>> {
        let mut accepted = self.context.credentials.accepted();
        accepted.sort_by_key(|it| it.number);
        accepted.into_iter().rev().find_map(|it| find(session, it).transpose()).transpose()
    }

    /// Returns the key's `SubjectPublicKeyInfo`, and generates the key if there is none.
    pub fn public_key(&self) -> Result<Vec<u8>> {
        let credentials = &**self.context.credentials;
        // A missing key is generated for the oldest version. Only the rotation generates the next
        // version's key, after it has ended the old login.
        let oldest = credentials.accepted().into_iter().min_by_key(|it| it.number);

        self.access.with_session(|session| {
            let key = match self.find_newest(session)? {
                Some(key) => key,
                None => generate(session, oldest.unwrap_or_else(|| credentials.current()))?,
            };
            Ok(session.client.public_key_der(&key)?.to_vec())
        })
    }

    /// Generates the key for the current credentials, unless it exists. That key signs the next
    /// digest. Earlier digests stay verifiable, because the database keeps every public key.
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

    /// Returns the time for a digest, or fails unless the clocks agree.
    ///
    /// Unlike deletions, digests do not pause after a jump of the clocks, because a long outage
    /// looks like a jump too.
    pub fn time(&self) -> Result<UnixMillis> {
        let agreed = self.clock.read()?.agreed().ok();
        agreed.ok_or_else(|| invalid("the HSMs do not confirm this machine's clock"))
    }
}
