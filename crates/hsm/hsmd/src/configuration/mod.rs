//! `hsmd.toml`: parsing and validation. Unknown keys are rejected by name and line.

mod address;
mod custody;
mod sealing;

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use casemate_cluster::{Config, Timers};
use casemate_keyfile::Cause;
use serde::Deserialize;

pub(crate) use self::address::Address;
pub(crate) use self::custody::CustodyTerms;
pub(crate) use self::sealing::{Device, Sealing};
use crate::provider_port::{PoolKey, ProviderConfig};

/// Why the configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigurationError {
    /// The file cannot be read.
    #[error("the configuration {path} cannot be read: {cause}")]
    Unreadable { path: PathBuf, cause: std::io::Error },
    /// A key is unknown or missing, or a value has the wrong type. The cause names the line and key.
    #[error("the configuration {path} is invalid: {cause}")]
    Invalid { path: PathBuf, cause: String },
    /// A value is out of range.
    #[error("the configuration {path} is invalid: `{key}` must be {range}")]
    OutOfRange { path: PathBuf, key: &'static str, range: &'static str },
}

/// The contents of `hsmd.toml`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Configuration {
    /// Holds the log, snapshots and secrets.
    pub(crate) data_directory: PathBuf,
    /// The client port (2223). A witness has none.
    #[serde(default)]
    listen: Option<SocketAddr>,
    /// The address advertised to clients, if it differs from `listen`.
    #[serde(default)]
    pub(crate) advertise: Option<Address>,
    /// The provider port (2225).
    #[serde(default)]
    pub(crate) provider: Option<ProviderConfig>,
    /// Makes this a pool host, whose cluster and role the provider assigns.
    #[serde(default)]
    pub(crate) standby: Option<Standby>,
    /// From `--pool-key`. It is no key of the file, because a front end writes a pool host's file.
    #[serde(skip)]
    pub(crate) pool_key: Option<Arc<PoolKey>>,
    /// From `--pool-key-pipe`, for the same reason.
    #[serde(skip)]
    pub(crate) pool_key_pipe: Option<PathBuf>,
    /// Whether this daemon is a witness instead of an HSM.
    #[serde(default)]
    pub(crate) witness: bool,
    /// The peer port (2224). Without it, the HSM cannot have peers.
    #[serde(default)]
    pub(crate) peer_listen: Option<SocketAddr>,
    /// The address advertised to peers, if it differs from `peer_listen`.
    #[serde(default)]
    peer_advertise: Option<Address>,
    /// Where to look for a member that is not at its recorded address.
    #[serde(default)]
    pub(crate) peer_hints: Vec<Address>,
    /// The Unix socket that answers `--probe`.
    #[serde(default)]
    pub(crate) probe_socket: Option<PathBuf>,
    /// HSMs of a cluster to join when the data directory is empty.
    #[serde(default)]
    pub(crate) join: Option<Join>,
    /// Whether to wait for a backup when the data directory is empty.
    #[serde(default)]
    pub(crate) restore: bool,
    /// Whether to exit when standard input closes, so that a drill's HSM does not outlive the drill.
    #[serde(default)]
    pub(crate) until_input_ends: bool,
    /// The TPM for remote attestation, if the cluster requires it.
    #[serde(default)]
    pub(crate) attestation: Option<Attestation>,
    /// The terms of attested custody, for `create` or `join`.
    #[serde(default)]
    pub(crate) custody: Option<CustodyTerms>,
    /// The label of this HSM's zone.
    #[serde(default = "default_zone")]
    pub(crate) zone: String,
    /// The user to switch to when started as root.
    #[serde(default)]
    pub(crate) user: Option<String>,
    /// How the HSM's secrets are protected on disk, if the file says so.
    #[serde(default)]
    sealing: Option<Sealing>,
    /// What may have sealed them instead. They are then sealed again under `sealing`.
    #[serde(default)]
    pub(crate) previous_sealing: Option<Sealing>,
    /// The CA for client certificates, and whether one is required.
    #[serde(default)]
    pub(crate) client_certificates: Option<ClientCertificates>,
    /// Settings for creating a cluster in an empty data directory.
    #[serde(default)]
    pub(crate) create: Option<Create>,
    #[serde(default)]
    pub(crate) limits: Limits,
    #[serde(default)]
    pub(crate) raft: Raft,
    #[serde(default)]
    pub(crate) log: Log,
    #[serde(default)]
    pub(crate) sandbox: Sandbox,
}

/// Settings of a pool host.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Standby {
    /// Whether it serves attested clusters, and no others.
    #[serde(default)]
    pub(crate) attested: bool,
}

/// The cluster to join.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Join {
    /// The peer addresses of its HSMs.
    pub(crate) addresses: Vec<Address>,
}

/// The TPM of this machine.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Attestation {
    /// The kernel's resource manager, such as `/dev/tpmrm0`, or a socket of swtpm.
    pub(crate) tpm: PathBuf,
    /// The handle of the attestation key: P-256, ECDSA with SHA-256, no password.
    pub(crate) key: u32,
    /// That key's PEM certificate, issued by the customer's CA.
    pub(crate) certificate: PathBuf,
}

/// Client certificate settings.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientCertificates {
    /// The issuing CA, in PEM.
    pub(crate) ca: PathBuf,
    /// Whether a client without one is refused.
    #[serde(default)]
    pub(crate) required: bool,
}

/// Settings of a new cluster.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "each is a key of the file")]
pub(crate) struct Create {
    #[serde(default)]
    pub(crate) fips_mode: bool,
    #[serde(default)]
    pub(crate) dev: bool,
    #[serde(default)]
    pub(crate) public_objects: bool,
    #[serde(default)]
    pub(crate) activation_open: bool,
    #[serde(default)]
    pub(crate) password_rounds: Option<u32>,
}

/// Limits, each with its reason in `docs/reference/configuration.md`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Limits {
    pub(crate) connections: usize,
    pub(crate) requests_in_flight: usize,
    pub(crate) handshake_seconds: u64,
    pub(crate) idle_seconds: u64,
    pub(crate) workers: usize,
    pub(crate) polling_us: u64,
    pub(crate) snapshot_every: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 8_192,
            requests_in_flight: 1_024,
            handshake_seconds: 10,
            idle_seconds: 900,
            workers: 0,
            polling_us: 40,
            snapshot_every: 20_000,
        }
    }
}

/// Raft timers, in milliseconds.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Raft {
    heartbeat_ms: u64,
    election_timeout_ms: u64,
    link_timeout_ms: u64,
}

impl Default for Raft {
    fn default() -> Self {
        let Timers { heartbeat_ms, election_timeout_ms } = Timers::default();
        Self { heartbeat_ms, election_timeout_ms, link_timeout_ms: 2_000 }
    }
}

impl Raft {
    pub(crate) const fn link_timeout(&self) -> Duration {
        Duration::from_millis(self.link_timeout_ms)
    }
}

/// The format and level of the daemon's log.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Log {
    pub(crate) format: Format,
    pub(crate) level: Level,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Format {
    #[default]
    Text,
    Json,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Level {
    Error,
    Warn,
    #[default]
    Info,
    Debug,
}

/// How strictly the sandbox is enforced.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Sandbox {
    /// Use what the kernel supports, and log what it does not.
    #[default]
    BestEffort,
    /// Refuse to start without full support.
    Required,
}

/// The default peer port.
const PEER_PORT: u16 = 2224;

fn default_zone() -> String {
    "1".to_owned()
}

impl Configuration {
    /// Reads and validates a file. `witness` forces witness mode.
    pub(crate) fn load(path: &Path, witness: bool) -> Result<Self, ConfigurationError> {
        let invalid = |cause| ConfigurationError::Invalid { path: path.to_owned(), cause };
        let text = casemate_keyfile::read_text(path).map_err(|error| match error.cause {
            Cause::Io(cause) => ConfigurationError::Unreadable { path: error.path, cause },
            other => invalid(other.to_string()),
        })?;
        let mut configuration: Self =
            casemate_config::parse(&text).map_err(|error| invalid(error.to_string()))?;
        configuration.witness |= witness;
        configuration.check(path)?;
        Ok(configuration)
    }

    /// Returns the address advertised to peers. An HSM without peers has one too.
    pub(crate) fn peer_address(&self) -> Address {
        self.peer_advertise.clone().unwrap_or_else(|| self.peer_socket().into())
    }

    /// Returns the local address of the peer port, which outgoing connections also use.
    pub(crate) fn peer_socket(&self) -> SocketAddr {
        self.peer_listen.unwrap_or_else(|| SocketAddr::new(self.listen().ip(), PEER_PORT))
    }

    /// Returns the ports to which the process may connect. Empty for an HSM without peers.
    pub(crate) fn peer_ports(&self) -> Vec<u16> {
        let joined = self.join.iter().flat_map(|join| &join.addresses);
        let named = joined.chain(&self.peer_advertise).chain(&self.peer_hints);
        let own = self.peer_listen.map(|address| address.port());
        let mut ports: Vec<u16> = named.filter_map(Address::port).chain(own).collect();
        if !ports.is_empty() {
            ports.push(PEER_PORT);
        }
        ports.sort_unstable();
        ports.dedup();
        ports
    }

    /// Returns the client address, which `check` guarantees for an HSM. A witness gets a placeholder.
    pub(crate) fn listen(&self) -> SocketAddr {
        self.listen.unwrap_or(SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0)))
    }

    /// Gives up the client port.
    pub(crate) fn become_witness(&mut self) {
        (self.witness, self.listen, self.advertise) = (true, None, None);
    }

    fn check(&self, path: &Path) -> Result<(), ConfigurationError> {
        let is_wildcard = self.peer_address().ip().is_some_and(|ip| ip.is_unspecified());
        let checks = [
            (
                "listen",
                self.witness == self.listen.is_none(),
                "the address for applications, and absent for a witness, which serves none",
            ),
            (
                "witness",
                !self.witness || (self.create.is_none() && self.peer_listen.is_some()),
                "set without `create`, and with `peer_listen`",
            ),
            (
                "peer_advertise",
                self.peer_advertise.is_none() || (self.peer_listen.is_some() && !is_wildcard),
                "the address at which the other HSMs reach this one, and set with `peer_listen`",
            ),
            (
                "peer_listen",
                self.peer_listen.is_none() || !is_wildcard,
                "the address at which the other HSMs reach this one, unless `peer_advertise` is set",
            ),
            (
                "peer_hints",
                self.peer_hints.is_empty() || self.peer_listen.is_some(),
                "set with `peer_listen`",
            ),
            (
                "join",
                self.join.is_none() || (self.create.is_none() && self.peer_listen.is_some()),
                "set without `create`, and with `peer_listen`",
            ),
            (
                "join.addresses",
                self.join.iter().all(|join| {
                    !join.addresses.is_empty() && !join.addresses.contains(&self.peer_address())
                }),
                "those of other HSMs",
            ),
            (
                "restore",
                !self.restore || (self.create.is_none() && self.join.is_none()),
                "set without `create` and `join`",
            ),
            (
                "zone",
                casemate_hsm::is_valid_zone(&self.zone),
                "1 to 64 bytes, not blank, without control characters",
            ),
            (
                "peer_listen",
                self.peer_listen != self.listen || self.listen().port() == 0,
                "different from `listen`",
            ),
        ];
        match [self.standby_rule(), custody::rule(self)]
            .into_iter()
            .chain(sealing::rules(self))
            .chain(checks)
            .chain(self.ranges())
            .find(|(_, valid, _)| !valid)
        {
            None => Ok(()),
            Some((key, _, range)) => {
                Err(ConfigurationError::OutOfRange { path: path.to_owned(), key, range })
            }
        }
    }

    const fn standby_rule(&self) -> (&'static str, bool, &'static str) {
        let has_role = self.witness || self.restore || self.create.is_some() || self.join.is_some();
        let is_reachable = self.provider.is_some() && self.peer_listen.is_some();
        (
            "standby",
            self.standby.is_none() || is_reachable && !has_role,
            "set with `provider` and `peer_listen`, and without `create`, `join`, `restore` and `witness`",
        )
    }

    /// Each numeric key, whether it is in range, and the range.
    fn ranges(&self) -> Vec<(&'static str, bool, &'static str)> {
        let Self { limits, raft, .. } = self;
        let rounds = self.create.as_ref().and_then(|create| create.password_rounds);
        vec![
            ("limits.connections", (1..=100_000).contains(&limits.connections), "1 to 100000"),
            (
                "limits.requests_in_flight",
                (1..=65_536).contains(&limits.requests_in_flight),
                "1 to 65536",
            ),
            (
                "limits.handshake_seconds",
                (1..=3_600).contains(&limits.handshake_seconds),
                "1 to 3600",
            ),
            ("limits.idle_seconds", (1..=86_400).contains(&limits.idle_seconds), "1 to 86400"),
            ("limits.workers", limits.workers <= 256, "0 (one per core) to 256"),
            ("limits.polling_us", limits.polling_us <= 1_000, "0 (off) to 1000"),
            (
                "limits.snapshot_every",
                (100..=10_000_000).contains(&limits.snapshot_every),
                "100 to 10000000",
            ),
            (
                "create.password_rounds",
                rounds.is_none_or(|rounds| (1..=100_000_000).contains(&rounds)),
                "1 to 100000000",
            ),
            ("raft.heartbeat_ms", (20..=1_000).contains(&raft.heartbeat_ms), "20 to 1000"),
            (
                "raft.election_timeout_ms",
                (raft.heartbeat_ms.saturating_mul(2)..=10_000).contains(&raft.election_timeout_ms),
                "twice `raft.heartbeat_ms` to 10000",
            ),
            (
                "raft.link_timeout_ms",
                (1_000..=60_000).contains(&raft.link_timeout_ms),
                "1000 to 60000",
            ),
        ]
    }

    /// Returns the Raft settings for a node.
    pub(crate) fn cluster(&self, node: u64) -> Config {
        let Raft { heartbeat_ms, election_timeout_ms, .. } = self.raft;
        let timers = Timers { heartbeat_ms, election_timeout_ms };
        Config { node, snapshot_every: self.limits.snapshot_every, timers, ..Config::default() }
    }

    /// Returns the number of threads that serve clients.
    pub(crate) fn workers(&self) -> usize {
        match self.limits.workers {
            0 => std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            workers => workers,
        }
    }
}

#[cfg(test)]
mod tests;
