//! The keys for the backup store that are derived from the credentials.

use casemate_crypto::Secret;

use crate::context::credentials::{Credentials, KeyForm};
use crate::context::error::{Result, invalid};

/// The installation's keys for a backup store.
pub struct BackupKeys {
    /// 32 bytes from which the key that signs backups derives.
    pub signing_seed: Secret,
    /// The seeds that rotations have replaced, the newest first.
    pub retired_seeds: Vec<Secret>,
    /// Whether the rotation that brought `signing_seed` is under way.
    pub is_rotating: bool,
    /// The public half of the current recovery key.
    pub recovery_public_key: Vec<u8>,
    /// How the operator holds the private half of the recovery key.
    pub recovery_key_form: KeyForm,
}

impl BackupKeys {
    /// Derives the keys. A new version of the secrets signs backups as soon as it is announced.
    pub(super) fn of(credentials: &Credentials) -> Result<Self> {
        let mut seeds = credentials.versions().map(|it| it.derive_key("backup-signer"));
        Ok(Self {
            signing_seed: seeds.next().ok_or_else(|| invalid("the credentials have no secret"))?,
            retired_seeds: seeds.collect(),
            is_rotating: credentials.stage().is_some(),
            recovery_public_key: credentials.recovery_key()?,
            recovery_key_form: credentials.recovery_key_form,
        })
    }
}
