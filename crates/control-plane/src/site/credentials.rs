//! The front end's credentials, which are kept outside the database.

use std::path::Path;

use casemate_crypto::{Hash, Secret, hmac, hybrid};
use casemate_database::RecordKeys;
use casemate_sdk::provider::Authority;
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize as _, Zeroizing};

use super::error::{Result, invalid};
use super::pki::Ca;
use crate::files;

#[derive(Serialize, Deserialize)]
pub(crate) struct Credentials {
    /// Every generation of the installation CA, oldest first. Old backups pin old generations.
    authorities: Vec<Ca>,
    /// The roots of the HSM certificates. No port trusts them.
    pub(crate) provider_root: Ca,
    pub(crate) manufacturer_root: Ca,
    /// The trust anchor of the service clusters.
    pub(crate) service_root: Ca,
    /// Issues KMS's client certificates and nothing else, so that customers can trust it.
    pub(crate) kms_client_root: Ca,
    pub(crate) service_admin_password: String,
    /// The service clusters' passphrases and user passwords are derived from this.
    service_secret: String,
    /// The public half of the operator's recovery key, in hexadecimal.
    recovery_key: String,
    /// Its predecessors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    retired_recovery_keys: Vec<String>,
    /// Whether every record of the database has a MAC, so that one without is refused.
    #[serde(default)]
    records_authenticated: bool,
}

impl Drop for Credentials {
    fn drop(&mut self) {
        self.service_admin_password.zeroize();
        self.service_secret.zeroize();
    }
}

impl Credentials {
    pub(crate) fn generate(recovery_key: &[u8]) -> Result<Self> {
        let mut credentials = Self {
            authorities: Vec::new(),
            provider_root: Ca::generate("Casemate provider root")?,
            manufacturer_root: Ca::generate("Casemate manufacturer root")?,
            service_root: Ca::generate("Casemate service cluster CA")?,
            kms_client_root: Ca::generate("Casemate KMS client CA")?,
            service_admin_password: hex::encode(Secret::random(16).expose()),
            service_secret: hex::encode(Secret::random(32).expose()),
            recovery_key: hex::encode(recovery_key),
            retired_recovery_keys: Vec::new(),
            records_authenticated: true,
        };
        credentials.add_authority()?;
        Ok(credentials)
    }

    pub(crate) fn read(path: &Path) -> Result<Self> {
        let text = casemate_keyfile::read_text(path).map_err(|error| {
            invalid(format!("{error}; `casemate-cloud init` creates the credentials"))
        })?;
        // The parser's own message could quote a secret.
        let credentials: Self = serde_json::from_str(&Zeroizing::new(text)).map_err(|error| {
            invalid(format!("{}: malformed credentials at line {}", path.display(), error.line()))
        })?;
        credentials.newest_authority()?;
        Ok(credentials)
    }

    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        let text = serde_json::to_vec_pretty(self).map_err(std::io::Error::other)?;
        Ok(files::write(path, files::PRIVATE, Zeroizing::new(text))?)
    }

    pub(crate) fn add_authority(&mut self) -> Result<()> {
        let name = format!("Casemate installation CA {}", self.authorities.len() + 1);
        self.authorities.push(Ca::generate(&name)?);
        Ok(())
    }

    /// The current generation of the installation CA, counted from 0.
    pub(crate) const fn generation(&self) -> usize {
        self.authorities.len().saturating_sub(1)
    }

    pub(crate) fn ca(&self, generation: usize) -> Result<&Ca> {
        self.authorities.get(generation).ok_or_else(|| invalid(UNKNOWN_CA))
    }

    pub(crate) fn newest_authority(&self) -> Result<Authority> {
        self.ca(self.generation())?.authority()
    }

    /// The generation whose public key a cluster has pinned.
    pub(crate) fn pinned_authority(&self, public_key: &[u8]) -> Result<Authority> {
        let mut all = self.authorities.iter().rev().filter_map(|ca| ca.authority().ok());
        all.find(|authority| authority.public_key() == public_key)
            .ok_or_else(|| invalid(UNKNOWN_CA))
    }

    pub(crate) fn recovery_key(&self) -> Result<Vec<u8>> {
        hex::decode(&self.recovery_key).map_err(|error| invalid(format!("recovery_key: {error}")))
    }

    pub(crate) fn retired_recovery_keys(&self) -> Result<Vec<Vec<u8>>> {
        let keys = self.retired_recovery_keys.iter().map(hex::decode);
        keys.map(|key| key.map_err(|error| invalid(format!("retired_recovery_keys: {error}"))))
            .collect()
    }

    pub(crate) fn replace_recovery_key(&mut self, public_key: &[u8]) -> Result<()> {
        let key = hex::encode(public_key);
        if hybrid::seal(public_key, &[], &[]).is_err() || self.retired_recovery_keys.contains(&key)
        {
            return Err(invalid("this is not a new recovery key"));
        }
        if key != self.recovery_key {
            self.retired_recovery_keys.push(std::mem::replace(&mut self.recovery_key, key));
        }
        Ok(())
    }

    /// Repeats the rotations of the recovery key and of the installation CA that `later` has seen.
    pub(crate) fn catch_up(&mut self, later: &mut Self) -> Result<()> {
        for key in later.retired_recovery_keys()?.iter().chain([&later.recovery_key()?]) {
            self.advance_recovery_key(key)?;
        }
        let mut pairs = self.authorities.iter().zip(&later.authorities);
        if pairs.all(|(ours, theirs)| ours.certificate == theirs.certificate) {
            let known = self.authorities.len().min(later.authorities.len());
            self.authorities.extend(later.authorities.drain(known..));
        }
        Ok(())
    }

    /// Like [`Self::replace_recovery_key`], but it ignores a retired key.
    pub(crate) fn advance_recovery_key(&mut self, public_key: &[u8]) -> Result<()> {
        let is_retired = self.retired_recovery_keys.contains(&hex::encode(public_key));
        if is_retired { Ok(()) } else { self.replace_recovery_key(public_key) }
    }

    pub(crate) fn record_keys(&self) -> RecordKeys {
        let (current, required) = (self.derive_key("record-mac"), self.records_authenticated);
        RecordKeys { current, accepted: Vec::new(), required }
    }

    pub(crate) fn derive_key(&self, label: &str) -> Secret {
        let tag = hmac::sign(Hash::Sha256, self.service_secret.as_bytes(), &[label.as_bytes()]);
        Secret::from_slice(tag.as_ref())
    }

    pub(crate) fn derive(&self, label: &str) -> Zeroizing<String> {
        Zeroizing::new(hex::encode(self.derive_key(label).expose()))
    }
}

const UNKNOWN_CA: &str =
    "the credentials lack an installation CA that is in use: restart with the current file";
