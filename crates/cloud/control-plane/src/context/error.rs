//! Failures of installation and maintenance.

use std::net::Ipv4Addr;

use casemate_sdk::Refusal;
use casemate_sdk::admin::AdminError;
use casemate_sdk::provider::ProviderError;

pub(crate) type Result<T> = std::result::Result<T, HostingError>;

/// The way back to a service cluster that a thief has made unmanageable.
const RESTORE: &str = "restore the cluster from before that: stop the front ends, run \
    `casemate-cloud installation stop-hsms`, and then `casemate-cloud cluster recover` with \
    --exact, and with --backup for a file of that time";

/// How root lets a pool's hosts accept a recovery key. No message gives the fingerprint, because a
/// thief may have put their own key into the credentials.
pub const NAME_RECOVERY_KEY: &str = "run `casemate-cloud pool fingerprint recovery.pub` with \
    your own file of the newest recovery key, and make the output the only line of \
    /etc/casemate/pool/recipients on each host (if that does not help, someone has changed the \
    key in the credentials)";

/// Why an installation cannot be set up, or a maintenance step failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HostingError {
    /// The credentials file exists.
    #[error(
        "this installation is already initialized: `casemate-cloud status` says what it needs; a second one needs its own `hsms.directory`"
    )]
    AlreadyInitialized,
    /// The configuration, the credentials or the current state do not allow the operation. This
    /// error is only reported: a cause on which code decides has a variant of its own.
    #[error("{0}")]
    Invalid(String),
    /// A stored backup is missing, incomplete or corrupt.
    #[error("{0}")]
    DamagedBackup(String),
    /// A service cluster no longer accepts the installation's login as its admin.
    #[error(
        "someone has {change} the admin of {cluster}: if that was you, undo it; otherwise {RESTORE}"
    )]
    AdminLoginChanged {
        /// The service cluster's name.
        cluster: String,
        /// What was done to the admin, such as "locked".
        change: &'static str,
    },
    /// A service cluster has a quorum, so the installation cannot administer it.
    #[error(
        "{cluster} has a quorum ({values}), so its admin cannot act alone. If the quorum is yours, \
         have its approvers set each value to 1 with `casemate quorum token-sign set-quorum-value \
         --service SERVICE --value 1 --approval FILE`, and try again. If a thief has set it, \
         {RESTORE}"
    )]
    HasQuorum {
        /// The service cluster's name.
        cluster: String,
        /// The quorum values above 1, such as "user = 2".
        values: String,
    },
    /// The named service cluster has pinned a CA that is not the installation's.
    #[error("{0} obeys an installation CA that the credentials do not have")]
    ForeignAuthority(String),
    /// A step cannot proceed yet. The text is shown to the customer.
    #[error("{0}")]
    Waiting(String),
    /// No host of the pool is free in this zone. The text is shown to the customer too.
    #[error("We currently do not have sufficient HSM capacity in the Availability Zone {0}.")]
    NoCapacity(String),
    /// A cluster cannot be restored until a host of the pool has the current installation CA.
    #[error(
        "{cluster} needs a free host, and the empty ones trust a former installation CA: give each a new configuration, as with `casemate-cloud pool host-config {first}`, restart it, and repeat this command"
    )]
    OutdatedHosts {
        /// The cluster's API id, or a service cluster's name.
        cluster: String,
        /// The first empty host that trusts a former CA.
        first: Ipv4Addr,
        /// The other such hosts.
        others: Vec<Ipv4Addr>,
    },
    /// A cluster's HSMs refuse to encrypt their backups for the installation's current key.
    #[error("{0} does not accept the next key for its backups: {advice}", advice = recipient_advice(.0))]
    RecipientRefused(String),
    /// A host does not have the pool key that the configuration names.
    #[error(
        "{0} lacks the pool key that `pool.key_sha256` names: give the host that key, or correct the setting if the hosts have a new one"
    )]
    NotPoolHost(Ipv4Addr),
    /// The named clusters were to be recovered, but they have a majority.
    #[error("{0} has a majority and needs no recovery")]
    HasMajority(String),
    /// Another reconciler has changed the cluster's record.
    #[error("another front end has taken over maintenance")]
    Superseded,
    /// The backup store may hold a more advanced copy than the other sources.
    #[error("cannot read the backup store, which may hold the most advanced copy: {0}")]
    StoreUnreadable(std::io::Error),
    /// A file or the driver failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The database failed.
    #[error(transparent)]
    Database(#[from] casemate_database::Error),
    /// A certificate cannot be issued.
    #[error("cannot issue a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// A request on an HSM's provider port failed.
    #[error(transparent)]
    Provider(#[from] ProviderError),
    /// A service cluster failed to use a key.
    #[error("service cluster: {0}")]
    Service(#[from] casemate_sdk::Error),
    /// Administration of a service cluster failed.
    #[error(transparent)]
    Admin(#[from] AdminError),
}

impl HostingError {
    /// The error of a change of the recipient of `cluster`.
    pub(crate) fn of_recipient(cluster: &str, error: ProviderError) -> Self {
        match error {
            ProviderError::Refused(Refusal::RecipientNotNamed) => {
                Self::RecipientRefused(cluster.into())
            }
            error => error.into(),
        }
    }

    /// Whether a service cluster is out of the installation's control until a person acts.
    /// Repeating the call cannot help then.
    #[must_use]
    pub const fn is_loss_of_control(&self) -> bool {
        matches!(
            self,
            Self::AdminLoginChanged { .. }
                | Self::HasQuorum { .. }
                | Self::ForeignAuthority(_)
                | Self::RecipientRefused(_)
        )
    }
}

/// What lets `cluster` accept the installation's current key for its backups.
pub(crate) fn recipient_advice(cluster: &str) -> &'static str {
    match cluster.starts_with("service-") {
        true => NAME_RECOVERY_KEY,
        false => {
            "give every host the same pool key. If they have it, service-1 does not hold this \
             cluster's escrow key: see \"The pool key\" in the manual"
        }
    }
}

pub(crate) fn invalid(message: impl Into<String>) -> HostingError {
    HostingError::Invalid(message.into())
}

pub(crate) fn waiting(message: impl Into<String>) -> HostingError {
    HostingError::Waiting(message.into())
}
