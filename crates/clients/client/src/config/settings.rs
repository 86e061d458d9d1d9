//! A client's settings, whether they come from a file or from the application.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use casemate_keyfile::Identity;
use casemate_protocol::identity::ClusterId;
use casemate_protocol::limits;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::core::HSMS_MAX;

/// The client's certificate and key for mutual TLS.
pub struct ClientIdentity {
    /// The certificate, followed by its intermediates.
    pub chain: Vec<CertificateDer<'static>>,
    /// The private key.
    pub key: PrivateKeyDer<'static>,
}

impl std::fmt::Debug for ClientIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ClientIdentity({} certificates)", self.chain.len())
    }
}

impl From<Identity> for ClientIdentity {
    fn from(Identity { key, chain }: Identity) -> Self {
        let chain = chain.into_iter().map(CertificateDer::from).collect();
        Self { chain, key: PrivateKeyDer::Pkcs8(key.pkcs8().to_vec().into()) }
    }
}

/// How the cluster is authenticated.
#[derive(Clone, Debug)]
pub struct Trust {
    /// The id that its certificate must name, or [`Self::ANY_CLUSTER`].
    pub cluster: ClusterId,
    /// The customer's CA certificates, as concatenated DER.
    pub ca: Vec<u8>,
    /// SHA-256 of the cluster key's SubjectPublicKeyInfo, if it is pinned.
    pub key_sha256: Option<[u8; 32]>,
}

impl Trust {
    /// The value of `cluster.id` that stands for [`Self::ANY_CLUSTER`].
    pub const ANY: &str = "any";

    /// Accepts any cluster that the CA certified. A client stays with the first one it reaches.
    pub const ANY_CLUSTER: ClusterId = ClusterId::from_bytes(*b"anycluster");

    /// Returns the required cluster, or `None` if any is accepted.
    #[must_use]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        Some(self.cluster).filter(|id| *id != Self::ANY_CLUSTER)
    }

    /// Names the accepted clusters in a message.
    #[must_use]
    pub fn describe(&self) -> String {
        self.cluster_id().map_or_else(|| "a cluster under the CA".to_owned(), |id| id.to_string())
    }
}

/// The settings of a client.
#[derive(Clone, Debug)]
pub struct Config {
    /// Addresses of HSMs, `host:port`.
    pub addresses: Vec<String>,
    /// Whether to discover and use all HSMs. If false, the first address that answers is used until it fails, which
    /// suits short commands.
    pub every_hsm: bool,
    /// `None` for a cluster that is not initialized yet.
    pub trust: Option<Trust>,
    /// The timeout of a call, including its retries.
    pub deadline: Duration,
    /// How long a call waits while every HSM refuses connections, as during a restart. Applications wait until the
    /// deadline.
    pub start_patience: Duration,
    /// How long to busy-poll for a reply before sleeping.
    pub polling: Duration,
    /// Whether to keep the password in memory, to log in again when the ticket expires after an idle hour.
    pub keep_password: bool,
    /// Where the library writes its log, if anywhere.
    pub log_file: Option<PathBuf>,
    /// The certificate for mutual TLS.
    pub identity: Option<Arc<ClientIdentity>>,
}

/// A restarted HSM listens again within a second or two.
const COMMAND_START_TIMEOUT: Duration = Duration::from_secs(5);

impl Config {
    /// Creates the configuration for a cluster that has no certificate yet.
    #[must_use]
    pub fn uninitialized(address: &str) -> Self {
        Self {
            addresses: vec![address.to_owned()],
            every_hsm: false,
            trust: None,
            deadline: Duration::from_millis(limits::DEADLINE_MS),
            start_patience: Duration::MAX,
            polling: Duration::ZERO,
            keep_password: false,
            log_file: None,
            identity: None,
        }
    }

    /// Returns a copy that uses only this HSM.
    #[must_use]
    pub fn only(&self, address: String) -> Self {
        Self { addresses: vec![address], every_hsm: false, ..self.clone() }
    }

    /// Returns the index of a random address, so that short-lived processes spread over the HSMs. If any cluster is
    /// accepted it is 0, because the addresses could belong to different ones.
    #[must_use]
    pub fn random_start(&self) -> usize {
        let mut random = [0; 2];
        casemate_crypto::random::fill(&mut random);
        let is_pinned = self.trust.as_ref().is_some_and(|trust| trust.cluster_id().is_some());
        let choices = if is_pinned { self.addresses.len().clamp(1, HSMS_MAX) } else { 1 };
        usize::from(u16::from_le_bytes(random)) % choices
    }

    /// Adapts the configuration to an interactive command: it uses the first HSM that answers, and fails early if none
    /// runs.
    #[must_use]
    pub fn for_command(self) -> Self {
        Self { every_hsm: false, start_patience: COMMAND_START_TIMEOUT, ..self }
    }
}
