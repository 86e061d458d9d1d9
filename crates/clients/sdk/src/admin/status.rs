//! The state and health of a cluster and its members.

use casemate_client::survey::{Health, survey};
use casemate_protocol::identity::{ClusterId, HsmId, Incarnation};
use casemate_protocol::limits;
use casemate_protocol::messages::{HsmStatus, Lifecycle, Status};

use super::connection::Admin;
use super::error::AdminError;

/// A cluster as one HSM sees it. Times are seconds since 1970, or 0 if unknown.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct ClusterStatus {
    /// The cluster's id.
    pub id: ClusterId,
    /// Changes with each restore; `None` before initialization.
    pub incarnation: Option<Incarnation>,
    /// `None` for a state that this version does not know.
    pub lifecycle: Option<Lifecycle>,
    /// Whether the cluster is in FIPS mode.
    pub fips_mode: bool,
    /// Whether the HSM runs the FIPS build of AWS-LC.
    pub fips_library: bool,
    /// Whether this is a development cluster.
    pub dev: bool,
    /// How secrets are protected at rest: `file`, `passphrase`, `tpm`, `measured-tpm` or `measured-sev-snp`.
    pub protection: String,
    /// The HSMs and the witness.
    pub members: Vec<Member>,
    /// Whether a Raft membership change is in progress.
    pub voters_changing: bool,
    /// The last applied Raft index.
    pub index: u64,
    /// A keyed hash of the state at `index`.
    pub state_hash: Vec<u8>,
    /// The number of token objects.
    pub objects: u64,
    /// The number of users.
    pub users: u64,
    /// Problems that need attention.
    pub warnings: Vec<String>,
    /// SHA-256 of the cluster key's SubjectPublicKeyInfo.
    pub key_sha256: Vec<u8>,
    /// When the cluster certificate expires.
    pub certificate_expiry: u64,
    /// When the customer's CA certificate expires.
    pub trust_anchor_expiry: u64,
    /// When the cluster was activated.
    pub activated_at: u64,
    /// SHA-256 of the certificate that authorized activation; empty if none was needed.
    pub activated_by: Vec<u8>,
    /// The names of the keys that can decrypt new backups.
    pub backup_recipients: Vec<String>,
    /// The feature level in effect.
    pub feature_level: u32,
    /// The highest feature level that all HSMs support.
    pub possible_feature_level: u32,
    /// Increases with each rotation of the masking key.
    pub masking_key_version: u32,
    /// The end of the audit log.
    pub audit_log: LogHead,
    /// The end of the key usage log.
    pub key_use_log: LogHead,
    /// How full each audit log is; empty below feature level 2.
    pub audit_retention: Vec<LogRetention>,
    /// The cluster's clock, in milliseconds since 1970.
    pub time_ms: u64,
    /// Under attested custody: the name and the number of the accept list.
    pub accept_list: Option<(String, u64)>,
}

/// How close the unexported entries of an audit log are to being overwritten.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogRetention {
    /// `management`, `key-use` or `login`.
    pub name: String,
    /// The end of the log.
    pub head: LogHead,
    /// Entries added since the last export. Those beyond `capacity` are lost.
    pub unexported: u64,
    /// How many entries the HSMs keep.
    pub capacity: u64,
}

/// The end of a hash-chained log.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogHead {
    /// The number of entries ever written.
    pub entries: u64,
    /// The chain's hash after the last entry.
    pub hash: Vec<u8>,
}

/// An HSM or the witness. Counters and sizes are 0 unless the HSM itself answered.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Member {
    /// The member's id.
    pub id: HsmId,
    /// Its Raft node id.
    pub node: u64,
    /// Where it listens for clients; empty for the witness.
    pub address: String,
    /// Where it listens for other members.
    pub peer_address: String,
    /// Its failure domain.
    pub zone: String,
    /// Its software version.
    pub version: String,
    /// Its health.
    pub health: MemberHealth,
    /// Why it is not healthy.
    pub reason: String,
    /// Whether it is the Raft leader.
    pub leader: bool,
    /// Whether it is a voter rather than a learner.
    pub voter: bool,
    /// Whether it is the witness, which holds no keys.
    pub witness: bool,
    /// Its last applied Raft index.
    pub index: u64,
    /// Its Raft term.
    pub term: u64,
    /// How many entries it is behind; set if it answered a [`Survey`].
    pub lag: Option<u64>,
    /// Its state hash at `index`; set if it answered a [`Survey`].
    pub state_hash: Option<Vec<u8>>,
    /// Free bytes on its disk.
    pub disk_free: u64,
    /// The size of its disk in bytes.
    pub disk_size: u64,
    /// When its TLS certificate expires, in seconds since 1970.
    pub certificate_expiry: u64,
    /// Open client connections.
    pub connections: u64,
    /// Client requests since it started.
    pub requests: u64,
    /// How its secrets are protected at rest; empty if unknown.
    pub protection: String,
    /// Its image's measurement; empty if its host is not measured. It was verified only under attested custody.
    pub measurement: Vec<u8>,
    /// Under attested custody: its image's name in the last accept list that had it.
    pub image: String,
    /// Under attested custody: its host's name in that list.
    pub host: String,
    /// Whether the current accept list would no longer admit it.
    pub unlisted: bool,
}

/// The health of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberHealth {
    /// It serves reads and writes.
    Healthy,
    /// Its disk is full.
    ReadOnly,
    /// Its disk has failed.
    Failed,
    /// It knows no leader.
    Isolated,
    /// It does not answer.
    Unreachable,
    /// The other members reject it, for example after a rollback of its disk.
    Fenced,
    /// Any other state, as the HSM names it.
    Other(String),
}

impl MemberHealth {
    fn from_code(code: String) -> Self {
        let known = [
            Self::Healthy,
            Self::ReadOnly,
            Self::Failed,
            Self::Isolated,
            Self::Unreachable,
            Self::Fenced,
        ];
        known.into_iter().find(|health| health.code() == code).unwrap_or(Self::Other(code))
    }

    /// The stable identifier that the protocol and the `health` field of JSON output use.
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::Unreachable => "away",
            Self::Fenced => "refused",
            other => other.name(),
        }
    }

    /// The name to display.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Healthy => "ok",
            Self::ReadOnly => "read-only",
            Self::Failed => "failed",
            Self::Isolated => "isolated",
            Self::Unreachable => "unreachable",
            Self::Fenced => "fenced",
            Self::Other(name) => name,
        }
    }
}

/// The size of the Raft voter set.
#[derive(Clone, Copy, Debug)]
pub struct Voters {
    /// How many members vote now.
    pub current: usize,
    /// How many should, given the healthy learners.
    pub target: usize,
}

/// A cluster's status, collected from each HSM.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Survey {
    /// The status, with each member as it describes itself.
    pub cluster: ClusterStatus,
    /// The overall health.
    pub health: Health,
    /// Why the cluster is not healthy.
    pub reason: String,
    /// Observations that are not faults.
    pub notes: Vec<String>,
    /// Why stopping an HSM now would be unsafe, if it would be.
    pub maintenance_blocker: Option<String>,
}

impl Survey {
    /// The HSM that reports itself as the leader.
    #[must_use]
    pub fn leader(&self) -> Option<&Member> {
        self.cluster.members.iter().find(|member| member.lag.is_some() && member.leader)
    }
}

impl Admin {
    /// Returns one HSM's view of the cluster.
    ///
    /// # Errors
    /// If no HSM answers.
    pub fn status(&self) -> Result<ClusterStatus, AdminError> {
        ClusterStatus::decode(self.raw_status()?)
    }

    /// Asks every HSM for its status.
    ///
    /// # Errors
    /// If no HSM answers.
    pub fn survey(&self) -> Result<Survey, AdminError> {
        let found = survey(self.config())?;
        let (health, reason) = found.health();
        let (notes, maintenance_blocker) = (found.notes(), found.stop_blocker());
        let members = found.hsms.into_iter().map(|hsm| {
            Ok(Member { lag: hsm.lag, state_hash: hsm.state_hash, ..Member::decode(hsm.said)? })
        });
        let members = members.collect::<Result<_, AdminError>>()?;
        let cluster = ClusterStatus {
            members,
            warnings: found.warnings,
            ..ClusterStatus::decode(found.cluster)?
        };
        Ok(Survey { cluster, health, reason, notes, maintenance_blocker })
    }
}

pub(super) fn cluster_id(bytes: &[u8]) -> Result<ClusterId, AdminError> {
    bytes.try_into().map(ClusterId::from_bytes).or(Err(AdminError::UNEXPECTED))
}

pub(super) fn hsm_id(bytes: &[u8]) -> Result<HsmId, AdminError> {
    bytes.try_into().map(HsmId::from_bytes).or(Err(AdminError::UNEXPECTED))
}

impl ClusterStatus {
    /// Looks up a member.
    #[must_use]
    pub fn member(&self, id: HsmId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The members other than the witness.
    pub fn hsms(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.witness)
    }

    /// Counts the voters.
    #[must_use]
    pub fn voters(&self) -> Voters {
        let eligible = || self.members.iter().filter(|member| member.voter || member.is_healthy());
        let hsms = eligible().filter(|member| !member.witness).count();
        Voters {
            current: eligible().filter(|member| member.voter).count(),
            target: limits::voters_among(hsms, eligible().any(|member| member.witness)),
        }
    }

    pub(crate) fn decode(status: Status) -> Result<Self, AdminError> {
        Ok(Self {
            id: cluster_id(&status.cluster)?,
            incarnation: status.incarnation.as_slice().try_into().ok(),
            lifecycle: Lifecycle::from_number(status.lifecycle),
            fips_mode: status.fips_mode,
            fips_library: status.fips_library,
            dev: status.dev,
            time_ms: status.time_ms,
            accept_list: Some((status.accept_list_name, status.accept_list_number))
                .filter(|(_, number)| *number > 0),
            protection: status.protection,
            members: status.hsms.into_iter().map(Member::decode).collect::<Result<_, _>>()?,
            voters_changing: status.voters_change,
            index: status.index,
            state_hash: status.state_hash,
            objects: status.objects,
            users: status.users,
            warnings: status.warnings,
            key_sha256: status.cluster_key_sha256,
            certificate_expiry: status.cluster_certificate_end,
            trust_anchor_expiry: status.trust_anchor_end,
            activated_at: status.activated_ms / 1_000,
            activated_by: status.activated_by,
            backup_recipients: status.backup_recipients,
            feature_level: status.feature_level,
            possible_feature_level: status.possible_feature_level,
            masking_key_version: status.masking_key_version,
            audit_log: LogHead { entries: status.audit_entries, hash: status.audit_head },
            key_use_log: LogHead { entries: status.key_use_entries, hash: status.key_use_head },
            audit_retention: status
                .audit_logs
                .into_iter()
                .map(|log| LogRetention {
                    name: log.name,
                    head: LogHead { entries: log.entries, hash: log.head },
                    unexported: log.unexported,
                    capacity: log.capacity,
                })
                .collect(),
        })
    }
}

impl Member {
    /// Whether its health is [`MemberHealth::Healthy`].
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.health == MemberHealth::Healthy
    }

    fn decode(hsm: HsmStatus) -> Result<Self, AdminError> {
        Ok(Self {
            id: hsm_id(&hsm.hsm)?,
            node: hsm.node,
            address: hsm.address,
            peer_address: hsm.peer_address,
            zone: hsm.zone,
            version: hsm.version,
            health: MemberHealth::from_code(hsm.health),
            reason: hsm.reason,
            leader: hsm.leader,
            voter: hsm.votes,
            witness: hsm.witness,
            index: hsm.index,
            term: hsm.term,
            lag: None,
            state_hash: None,
            disk_free: hsm.disk_free,
            disk_size: hsm.disk_size,
            certificate_expiry: hsm.certificate_end,
            connections: hsm.connections,
            requests: hsm.requests,
            protection: hsm.protection,
            measurement: hsm.measurement,
            image: hsm.image,
            host: hsm.host,
            unlisted: hsm.unlisted,
        })
    }
}
