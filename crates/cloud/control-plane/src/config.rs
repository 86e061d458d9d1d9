//! The `[hsms]` table of `cloud.toml`.

use std::path::PathBuf;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

/// How an installation runs and maintains its HSMs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostingConfig {
    /// Holds the HSMs' directories and the service clusters' backups.
    pub directory: PathBuf,
    /// The provider's address pool.
    pub network: Ipv4Net,
    /// The front end's credentials; by default `credentials.json` in `directory`.
    pub credentials: Option<PathBuf>,
    /// The daemon; by default `casemate-hsmd` next to this program, or else on `PATH`.
    pub program: Option<PathBuf>,
    /// HSMs in each service cluster.
    #[serde(default = "defaults::service_hsms")]
    pub service_hsms: u8,
    /// The number of service clusters. Lowering it deletes none.
    #[serde(default = "defaults::service_clusters")]
    pub service_clusters: u8,
    /// PBKDF2 iterations for a new service cluster's passwords, instead of the daemon's default.
    pub service_password_rounds: Option<u32>,
    /// PBKDF2 iterations for the passphrases of the HSMs on this machine, instead of the daemon's default.
    pub passphrase_rounds: Option<u32>,
    /// How long an HSM may be down before it is replaced.
    #[serde(default = "defaults::grace_seconds")]
    pub grace_seconds: u64,
    /// The longest time between two backups of a cluster.
    #[serde(default = "defaults::backup_interval_seconds")]
    pub backup_interval_seconds: u64,
    /// The fingerprint of the pool key that an HSM must have before a recovery key is used for it.
    #[serde(skip)]
    pub pool_key_sha256: Option<[u8; 32]>,
    /// Set in the scratch installation of a drill or a merge that runs beside a pool with a key.
    #[serde(skip)]
    pub isolation: Option<Isolation>,
}

/// What keeps the processes of the service's user, and the holders of the credentials, from the
/// keys in scratch HSMs.
#[derive(Clone, Debug)]
pub struct Isolation {
    /// The file of a pool key that only these HSMs have.
    pub pool_key: PathBuf,
    /// The group under which the HSMs run. A process can be traced only from its own group.
    pub group: u32,
}

mod defaults {
    pub(super) const fn service_hsms() -> u8 {
        3
    }
    pub(super) const fn service_clusters() -> u8 {
        1
    }
    pub(super) const fn grace_seconds() -> u64 {
        60
    }
    pub(super) const fn backup_interval_seconds() -> u64 {
        86_400
    }
}

impl HostingConfig {
    /// The default settings.
    #[must_use]
    pub fn new(directory: impl Into<PathBuf>, network: Ipv4Net) -> Self {
        Self {
            directory: directory.into(),
            network,
            credentials: None,
            program: None,
            service_hsms: defaults::service_hsms(),
            service_clusters: defaults::service_clusters(),
            service_password_rounds: None,
            passphrase_rounds: None,
            grace_seconds: defaults::grace_seconds(),
            backup_interval_seconds: defaults::backup_interval_seconds(),
            pool_key_sha256: None,
            isolation: None,
        }
    }

    /// Where the front end's credentials are.
    #[must_use]
    pub fn credentials_file(&self) -> PathBuf {
        self.credentials.clone().unwrap_or_else(|| self.directory.join("credentials.json"))
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        if self.passphrase_rounds.is_some_and(|it| !(1_000..=100_000_000).contains(&it)) {
            return Err("`hsms.passphrase_rounds` must be 1000 to 100000000".into());
        }
        let limits = [
            ("service_hsms", u64::from(self.service_hsms), 28),
            ("service_clusters", u64::from(self.service_clusters), 255),
            (
                "service_password_rounds",
                self.service_password_rounds.map_or(1, u64::from),
                100_000_000,
            ),
            ("grace_seconds", self.grace_seconds, 604_800),
            ("backup_interval_seconds", self.backup_interval_seconds, 86_400),
        ];
        let wrong = limits.into_iter().find(|(_, value, max)| !(1..=*max).contains(value));
        wrong.map_or(Ok(()), |(key, _, max)| Err(format!("`hsms.{key}` must be 1 to {max}")))
    }
}
