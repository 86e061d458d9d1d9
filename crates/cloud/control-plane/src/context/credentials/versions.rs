//! The versions of the service secrets, and what derives from each.

use casemate_crypto::{Hash, Secret, hmac};
use casemate_database::RecordKeys;
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize as _, Zeroizing};

use super::{Credentials, RotationStage};
use crate::context::error::Result;
use crate::context::pki::Ca;

/// Begins a list of passphrases, as `casemate-hsmd` reads it.
const PASSPHRASE_LIST_HEADER: &str = "casemate/passphrases/v1\n";
/// A disk that has missed this many rotations no longer opens.
const PASSPHRASES_MAX: usize = 16;
const RECORD_KEY: &str = "record-mac";

/// A version other than the current one, whose fields are at the top level of the file.
#[derive(Serialize, Deserialize)]
pub(super) struct SecretsVersion {
    pub(super) service_root: Ca,
    pub(super) service_admin_password: String,
    pub(super) service_secret: String,
}

impl Drop for SecretsVersion {
    fn drop(&mut self) {
        self.service_admin_password.zeroize();
        self.service_secret.zeroize();
    }
}

impl SecretsVersion {
    pub(super) fn generate(number: usize) -> Result<Self> {
        Ok(Self {
            service_root: Ca::generate(&format!("Casemate service cluster CA {}", number + 1))?,
            service_admin_password: hex::encode(Secret::random(16).expose()),
            service_secret: hex::encode(Secret::random(32).expose()),
        })
    }

    fn logins(&self, number: usize) -> Logins<'_> {
        let Self { service_root, service_admin_password, service_secret } = self;
        Logins { number, service_root, admin_password: service_admin_password, service_secret }
    }
}

/// The service secrets of any version.
#[derive(Clone, Copy)]
pub(crate) struct Logins<'a> {
    /// Counted from 0.
    pub(crate) number: usize,
    pub(crate) service_root: &'a Ca,
    pub(crate) admin_password: &'a str,
    service_secret: &'a str,
}

impl Logins<'_> {
    pub(crate) fn derive_key(&self, label: &str) -> Secret {
        let tag = hmac::sign(Hash::Sha256, self.service_secret.as_bytes(), &[label.as_bytes()]);
        Secret::from_slice(tag.as_ref())
    }

    pub(crate) fn derive(&self, label: &str) -> Zeroizing<String> {
        Zeroizing::new(hex::encode(self.derive_key(label).expose()))
    }

    /// The password of a service cluster's crypto user.
    pub(crate) fn password(&self, cluster: &str, user: &str) -> Zeroizing<String> {
        self.derive(&format!("password/{cluster}/{user}"))
    }
}

/// The passphrase that seals, out of what [`Credentials::passphrases`] returned.
pub(crate) fn current_passphrase(passphrases: &str) -> &str {
    let list = passphrases.strip_prefix(PASSPHRASE_LIST_HEADER);
    list.and_then(|it| it.lines().next()).unwrap_or(passphrases)
}

impl Credentials {
    pub(crate) fn current(&self) -> Logins<'_> {
        Logins {
            number: self.retired_versions.len(),
            service_root: &self.service_root,
            admin_password: &self.service_admin_password,
            service_secret: &self.service_secret,
        }
    }

    fn announced(&self) -> Option<Logins<'_>> {
        Some(self.rotation.as_ref()?.next.as_ref()?.logins(self.retired_versions.len() + 1))
    }

    /// The newest first.
    fn retired(&self) -> impl Iterator<Item = Logins<'_>> {
        self.retired_versions.iter().enumerate().rev().map(|(number, it)| it.logins(number))
    }

    /// Every version, the newest first.
    pub(crate) fn versions(&self) -> impl Iterator<Item = Logins<'_>> {
        self.announced().into_iter().chain([self.current()]).chain(self.retired())
    }

    /// The current version, the announced one, and this many retired ones.
    fn with_retired(&self, count: usize) -> impl Iterator<Item = Logins<'_>> {
        [self.current()].into_iter().chain(self.announced()).chain(self.retired().take(count))
    }

    /// How many retired versions the rotation has yet to move away from.
    fn leaving(&self) -> usize {
        usize::from(self.stage() == Some(RotationStage::Moving))
    }

    /// The versions that front ends accept, the current one first.
    pub(super) fn in_use(&self) -> impl Iterator<Item = Logins<'_>> {
        self.with_retired(self.leaving())
    }

    /// The versions in which this process expects a service cluster, the current one first.
    pub(crate) fn accepted(&self) -> Vec<Logins<'_>> {
        let count = if self.accepts_retired_logins { usize::MAX } else { self.leaving() };
        self.with_retired(count).collect()
    }

    /// The oldest version that a record or a service cluster may be in.
    pub(crate) fn oldest_in_use(&self) -> usize {
        self.retired_versions.len().saturating_sub(self.leaving())
    }

    /// Changes whenever a version begins or ceases to be in use.
    pub(crate) fn login_epoch(&self) -> usize {
        let is_announced = self.stage() == Some(RotationStage::Announced);
        self.oldest_in_use() + self.retired_versions.len() + usize::from(is_announced)
    }

    pub(crate) fn record_keys(&self) -> RecordKeys {
        self.record_keys_since(self.oldest_in_use())
    }

    /// Also accepts the records of version `oldest` and later.
    pub(crate) fn record_keys_since(&self, oldest: usize) -> RecordKeys {
        let others = self.with_retired(usize::MAX).skip(1).filter(|it| it.number >= oldest);
        RecordKeys {
            current: self.derive_key(RECORD_KEY),
            accepted: others.map(|it| it.derive_key(RECORD_KEY)).collect(),
            required: self.records_authenticated,
        }
    }

    /// A daemon's current passphrase, listed with the others under which its disk may be sealed.
    /// No record says which that is, so an old database locks no HSM out.
    pub(crate) fn passphrases(
        &self,
        passphrase: impl Fn(Logins<'_>) -> Result<Zeroizing<String>>,
    ) -> Result<Zeroizing<String>> {
        let all = self.with_retired(usize::MAX).take(PASSPHRASES_MAX).map(passphrase);
        let all = all.collect::<Result<Vec<_>>>()?;
        let lines = Zeroizing::new(Vec::from_iter(all.iter().map(|it| it.as_str())).join("\n"));
        Ok(if all.len() == 1 { lines } else { [PASSPHRASE_LIST_HEADER, &lines].concat().into() })
    }
}
