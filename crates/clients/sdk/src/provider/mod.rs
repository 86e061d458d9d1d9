//! The provider's access to one HSM on port 2225: health, membership, encrypted backups and
//! zeroization. It has no operation on keys or users.

mod authority;
mod backup;
mod connection;
mod custody;
mod escrow;
mod host;
mod pool_key;
mod restore;

pub use authority::Authority;
pub use backup::{EncryptedBackup, Source};
pub use casemate_protocol::feature_levels::level_of_version;
use casemate_protocol::identity::Incarnation;
use casemate_protocol::identity::{ClusterId, HsmId};
pub use casemate_protocol::messages::admission::{AddressRange, Admission};
pub use casemate_protocol::messages::host::{self as claims, Claim, Host};
pub use casemate_protocol::messages::provider::{
    Bind, DrilledKey, Health, NO_RECIPIENT_SHA256, Stage,
};
use casemate_protocol::messages::provider::{
    Change, Operation, RotateAuthority, RotateEscrowKey, RotateRecipient,
};
use casemate_protocol::messages::{AddHsm, Answer, Empty, Initialize, RemoveHsm};
pub use casemate_protocol::messages::{Custody, HsmStatus, JoinRequest, Lifecycle, Status};
use casemate_protocol::statements;
pub use connection::Connection;
pub use custody::{first_custody, is_accept_list};
pub use pool_key::{PoolKey, is_pool_host};

use crate::Refusal;
use crate::backup_chain::{ChainError, Fault};

/// How long a signed admission is valid, in seconds. It is submitted at once.
const ADMISSION_SECONDS: u64 = 600;

/// Why a provider operation failed. Nothing is retried.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProviderError {
    /// The connection or the TLS handshake failed. A write may or may not have taken effect.
    #[error("cannot reach {address}: {cause}")]
    Unreachable {
        /// The HSM's provider port.
        address: std::net::SocketAddr,
        /// The failure.
        cause: std::io::Error,
    },
    /// The HSM rejected the request.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The reply does not match the request.
    #[error("unexpected reply from the HSM: it may run a different version")]
    UnexpectedReply,
    /// A backup does not verify.
    #[error(transparent)]
    Backup(#[from] casemate_client::backup::BackupError),
    /// A link of a backup chain cannot be used.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// A certificate or key of the installation is unusable.
    #[error("unusable installation credentials: {0}")]
    Credentials(String),
}

impl ProviderError {
    /// Whether the HSM rejected the request and would do so again.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        matches!(self, Self::Refused(refusal) if refusal.retry() == casemate_protocol::Retry::Never && *refusal != Refusal::DeadlineExceeded)
    }

    /// The fault of a full backup is that of the file, which may have no other link.
    fn of_whole_file(self) -> Self {
        match self {
            Self::Chain(ChainError { sequence: 0, fault: Fault::Invalid(cause) }) => cause.into(),
            other => other,
        }
    }
}

type Result<T> = std::result::Result<T, ProviderError>;

#[expect(clippy::missing_errors_doc, reason = "`ProviderError` covers them all")]
impl Connection {
    /// Returns the daemon's stage and its view of the cluster.
    pub fn health(&mut self) -> Result<Health> {
        match self.call(Operation::Health(Empty {}))? {
            Answer::Health(health) => Ok(*health),
            _ => Err(ProviderError::UnexpectedReply),
        }
    }

    /// Pins the installation in a new cluster.
    pub fn bind(&mut self, binding: Bind) -> Result<()> {
        self.write(Change::Bind(binding)).map(drop)
    }

    /// Returns the cluster's CSR in PEM.
    pub fn certificate_request(&mut self) -> Result<String> {
        match self.call(Operation::Csr(Empty {}))? {
            Answer::Csr(request) => Ok(request.csr),
            _ => Err(ProviderError::UnexpectedReply),
        }
    }

    /// Installs the cluster certificate and the customer's trust anchor, both in PEM.
    pub fn initialize(&mut self, certificate: &str, trust_anchor: &str) -> Result<()> {
        let (certificate, trust_anchor) = (certificate.to_owned(), trust_anchor.to_owned());
        self.call(Operation::Initialize(Initialize { certificate, trust_anchor })).map(drop)
    }

    /// Admits an HSM or witness to a managed cluster that has no pool key.
    pub fn add_hsm(&mut self, hsm: &JoinRequest, authority: &Authority) -> Result<()> {
        self.add_pool_hsm(hsm, &[], authority)
    }

    /// Like [`Self::add_hsm`], with the [`Health::pool_signature`] that the new HSM reports.
    pub fn add_pool_hsm(
        &mut self,
        hsm: &JoinRequest,
        pool_signature: &[u8],
        authority: &Authority,
    ) -> Result<()> {
        let (cluster, incarnation, time) = self.cluster()?;
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let ends = now.max(time) + ADMISSION_SECONDS;
        let signature = authority.sign(&statements::admission(cluster, incarnation, hsm, ends))?;
        let admission = AddHsm { request: Some(hsm.clone()), ends, signature, ..AddHsm::default() };
        self.write_vouched(Change::AddHsm(admission), pool_signature).map(drop)
    }

    /// Removes an HSM or witness.
    pub fn remove_hsm(&mut self, hsm: HsmId) -> Result<()> {
        self.write(Change::RemoveHsm(RemoveHsm { hsm: hsm.as_bytes().to_vec() })).map(drop)
    }

    /// Raises the feature level.
    pub fn raise_feature_level(&mut self, level: u32) -> Result<()> {
        self.write(Change::RaiseFeatureLevel(level)).map(drop)
    }

    /// Replaces the pinned installation CA.
    pub fn rotate_authority(&mut self, pinned: &Authority, next: &Authority) -> Result<()> {
        let (cluster, incarnation, _) = self.cluster()?;
        let authority = next.public_key().to_vec();
        let statement = statements::authority_rotation(cluster, incarnation, &authority);
        let signature = pinned.sign(&statement)?;
        self.write(Change::RotateAuthority(RotateAuthority { authority, signature })).map(drop)
    }

    /// Replaces the provider's recipient of this cluster's backups, unless it already is `key`: the
    /// recovery key in a service cluster, the escrow key in any other. It needs feature level 3.
    pub fn rotate_recipient(&mut self, key: &[u8], authority: &Authority) -> Result<()> {
        self.rotate_approved_recipient(key, &[], authority)
    }

    /// Like [`Self::rotate_recipient`], with the result of [`Self::approve_escrow_successor`]. A
    /// daemon with a pool key needs that, unless its host's root has named `key`.
    pub fn rotate_approved_recipient(
        &mut self,
        key: &[u8],
        approval: &[u8],
        authority: &Authority,
    ) -> Result<()> {
        let current = self.health()?.recipient_key;
        if current == key {
            return Ok(());
        }
        let (cluster, incarnation, _) = self.cluster()?;
        let statement = statements::recipient_rotation(cluster, incarnation, &current, key);
        let request = RotateRecipient { key: key.to_vec(), signature: authority.sign(&statement)? };
        let written = self.write_vouched(Change::RotateRecipient(request), approval).map(drop);
        // If another caller made the same change first, the signature no longer fits the current key.
        let is_done = written.is_err() && self.health().is_ok_and(|it| it.recipient_key == key);
        if is_done { Ok(()) } else { written }
    }

    /// Has a service cluster generate its escrow key number `generation`, unless it already has.
    /// Earlier keys still open earlier backups. It needs feature level 3.
    pub fn rotate_escrow_key(&mut self, generation: u32, authority: &Authority) -> Result<()> {
        let (cluster, incarnation, _) = self.cluster()?;
        let statement = statements::escrow_rotation(cluster, incarnation, generation);
        let signature = authority.sign(&statement)?;
        let request = RotateEscrowKey { generation, signature, seed: Vec::new() };
        self.write(Change::RotateEscrowKey(request)).map(drop)
    }

    /// Ends all writes by users, ahead of the final backup. This cannot be undone.
    pub fn close_cluster(&mut self) -> Result<()> {
        self.write(Change::Close(Empty {})).map(drop)
    }

    /// Pauses or resumes all writes by users. A restored backup is not paused.
    pub fn pause_writes(&mut self, paused: bool) -> Result<()> {
        self.write(Change::PauseWrites(paused)).map(drop)
    }

    /// Erases this HSM's data directory and ends its process.
    pub fn zeroize(&mut self) -> Result<()> {
        self.call(Operation::Zeroize(Empty {})).map(drop)
    }

    /// The cluster's id, incarnation and time in seconds.
    fn cluster(&mut self) -> Result<(ClusterId, Incarnation, u64)> {
        let Health { status, monotonic_ms, .. } = self.health()?;
        let status = status.ok_or(Refusal::ClusterMissing)?;
        match (status.cluster.try_into(), status.incarnation.as_slice().try_into()) {
            (Ok(cluster), Ok(incarnation)) => Ok((
                ClusterId::from_bytes(cluster),
                incarnation,
                status.time_ms.max(monotonic_ms) / 1_000,
            )),
            _ => Err(ProviderError::UnexpectedReply),
        }
    }
}
