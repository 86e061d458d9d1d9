//! Starts the HSM's state machine: for a new cluster, from existing data, from a backup, or by joining.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use casemate_cluster::disk::Disk;
use casemate_cluster::{Member, StartMode};
use casemate_crypto::Secret;
use casemate_hsm::{
    Applier, FirstTerms, Joiner, MemberAddress, Reader, Restored, Secrets, Settings, SystemEntropy,
    ThisHsm,
};
use casemate_protocol::Error;
use casemate_protocol::identity::HsmId;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::attester::{self, Unmeasured};
use crate::clock::Clock;
use crate::configuration::{Configuration, Create, CustodyTerms, Join};
use crate::peers::{Applicant, Identity, JoinError, PeerTls, identity, join};
use crate::provider_port::{Phase, Progress};
use crate::sealing_provider::{SealingError, SealingProvider, Unsealed};
use crate::start::{StartError, StopReason};
use crate::tpm::Tpm;

/// A started state machine, and what Raft needs to run it.
pub(crate) struct Module {
    pub(crate) reader: Reader,
    pub(crate) applier: Applier,
    pub(crate) begin: StartMode,
    /// The Raft node ID.
    pub(crate) node: u64,
    /// The member list received when joining.
    pub(crate) told: Vec<MemberAddress>,
    pub(crate) tls: PeerTls,
}

enum Kind {
    New { entry: Vec<u8> },
    Existing,
    Joining { told: Vec<MemberAddress> },
}

pub(crate) fn this(configuration: &Configuration, provider: &SealingProvider) -> ThisHsm {
    ThisHsm {
        id: HsmId::from_bytes([0; 10]),
        address: client_address(configuration, configuration.listen()),
        peer_address: configuration.peer_address().to_string(),
        zone: configuration.zone.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        protection: provider.name().to_owned(),
        has_pool_key: configuration.pool_key.is_some(),
    }
}

/// Describes an HSM without a cluster. `address` is the bound one, whose port the system may have chosen.
pub(crate) fn new_hsm(
    configuration: &Configuration,
    provider: &SealingProvider,
    address: SocketAddr,
) -> ThisHsm {
    ThisHsm { address: client_address(configuration, address), ..this(configuration, provider) }
}

fn client_address(configuration: &Configuration, listen: SocketAddr) -> String {
    configuration.advertise.clone().unwrap_or_else(|| listen.into()).to_string()
}

/// Builds the TLS configuration that presents this HSM's identity to peers.
pub(crate) fn peer_tls(
    hsm: HsmId,
    key: &Secret,
    source: IpAddr,
) -> Result<(PeerTls, Identity), StartError> {
    let certificate = CertificateDer::from(casemate_hsm::identity_certificate(hsm, key)?);
    let who = identity(Some(std::slice::from_ref(&certificate)));
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.expose().to_vec()));
    let tls = PeerTls::new(source, &certificate, &key).map_err(StartError::Peers)?;
    Ok((tls, who.unwrap_or_default()))
}

/// Restores, joins, opens or creates, according to the data directory and the configuration.
pub(crate) fn begin(
    configuration: &Configuration,
    disk: &Arc<dyn Disk>,
    provider: &SealingProvider,
    tpm: Option<Tpm>,
    restored: Option<Restored>,
    (stop, progress): (&Receiver<StopReason>, &Progress),
) -> Result<Module, StartError> {
    if let Some(restored) = restored {
        return from_backup(configuration, provider, restored);
    }
    let path = || configuration.data_directory.display().to_string();
    let has_log = casemate_cluster::has_log(disk.as_ref())?;
    let this = this(configuration, provider);
    let source = configuration.peer_socket().ip();
    let joining = provider.read_joining()?;
    let custody = configuration.custody.as_ref();
    let (secrets, kind) = match (provider.read()?, has_log, &configuration.create) {
        // A joining HSM repeats its request at each start until it has the cluster's state.
        (secrets, ..)
            if joining.is_some() || (secrets.is_none() && configuration.join.is_some()) =>
        {
            let join = configuration.join.as_ref().ok_or(StartError::Empty { path: path() })?;
            let known = (joining.as_ref(), secrets.as_ref());
            join_cluster((&this, source), known, provider, (join, custody, stop), tpm, progress)?
        }
        (Some(stored), true, _) => (resume(provider, &stored)?, Kind::Existing),
        (Some(_), false, _) => return Err(StartError::LogMissing),
        (None, true, _) if !provider.was_creating() => return Err(StartError::SecretsMissing),
        (None, _, None) => return Err(StartError::Empty { path: path() }),
        // An interrupted creation is repeated, which is safe because no client has seen it.
        (None, _, Some(create)) => create_cluster(&this, provider, create, custody)?,
    };
    // Admins compare these IDs, which cannot be altered over the network, with the ones they are shown.
    tracing::info!(hsm = %secrets.hsm(), cluster = %secrets.cluster(), "this HSM has its keys");
    let node = secrets.node();
    let (tls, identity) = peer_tls(secrets.hsm(), secrets.identity(), source)?;
    let address = configuration.peer_address().to_string();
    let (reader, applier) = casemate_hsm::start(secrets, this, Box::new(SystemEntropy))?;
    let (begin, told) = match kind {
        Kind::New { entry } => (
            StartMode::Genesis { entry, member: Member { address, identity, witness: false } },
            Vec::new(),
        ),
        Kind::Existing => (StartMode::Existing, Vec::new()),
        Kind::Joining { told } => (StartMode::Joining, told),
    };
    Ok(Module { reader, applier, begin, node, told, tls })
}

/// Reads the stored secrets. Later writes keep their sealing key.
fn resume(provider: &SealingProvider, stored: &Unsealed) -> Result<Secrets, SealingError> {
    let secrets = Secrets::import(stored.expose()).map_err(|_error| SealingError::Damaged)?;
    provider.resume(stored, Some(secrets.cluster()))?;
    Ok(secrets)
}

/// Restores a cluster from a backup. Until all of it is on disk, it counts as an interrupted creation.
fn from_backup(
    configuration: &Configuration,
    provider: &SealingProvider,
    restored: Restored,
) -> Result<Module, StartError> {
    let secrets = restored.secrets();
    if restored.is_attested() {
        provider.bind(secrets.cluster())?;
    }
    provider.create(&secrets.export())?;
    let node = secrets.node();
    let source = configuration.peer_socket().ip();
    let (tls, identity) = peer_tls(secrets.hsm(), secrets.identity(), source)?;
    let member =
        Member { address: configuration.peer_address().to_string(), identity, witness: false };
    let entropy = Box::new(SystemEntropy);
    let (reader, applier, entry) =
        casemate_hsm::start_restored(restored, entropy, Clock::machine());
    let begin = StartMode::Restored { entry, member };
    Ok(Module { reader, applier, begin, node, told: Vec::new(), tls })
}

fn create_cluster(
    this: &ThisHsm,
    provider: &SealingProvider,
    create: &Create,
    custody: Option<&CustodyTerms>,
) -> Result<(Secrets, Kind), StartError> {
    let default = Settings::default();
    // Attested custody refuses fewer rounds than the default.
    let rounds = match custody {
        Some(_) => default.password_rounds,
        None => crate::key_stretching::rounds(default.password_rounds),
    };
    let settings = Settings {
        fips_mode: create.fips_mode,
        dev: create.dev,
        public_objects: create.public_objects,
        activation_open: create.activation_open,
        password_rounds: create.password_rounds.unwrap_or(rounds),
        ..default
    };
    let now = Clock::machine();
    let (secrets, entry) = match custody {
        Some(CustodyTerms(terms)) => {
            let attester = attester::of(provider).ok_or(Unmeasured)?;
            let terms = FirstTerms::new(terms, &settings, attester.as_ref(), now);
            let terms = terms.map_err(casemate_hsm::CreateError::Custody)?;
            casemate_hsm::create_attested(&terms, this, &SystemEntropy, now)?
        }
        None => casemate_hsm::create(&settings, this, &SystemEntropy, now)?,
    };
    if custody.is_some() {
        provider.bind(secrets.cluster())?;
    }
    provider.create(&secrets.export())?;
    Ok((secrets, Kind::New { entry }))
}

fn join_cluster(
    (this, source): (&ThisHsm, IpAddr),
    (joining, stored): (Option<&Unsealed>, Option<&Unsealed>),
    provider: &SealingProvider,
    (settings, custody, stop): (&Join, Option<&CustodyTerms>, &Receiver<StopReason>),
    tpm: Option<Tpm>,
    progress: &Progress,
) -> Result<(Secrets, Kind), StartError> {
    let joiner = match joining {
        Some(keys) => {
            let joiner = Joiner::import(keys.expose(), this.clone());
            let joiner = joiner.map_err(|_error| SealingError::Damaged)?;
            provider.resume(keys, joiner.expected_cluster().map(|it| it.id()))?;
            joiner
        }
        None => {
            let joiner = match custody.and_then(CustodyTerms::cluster_key_sha256) {
                Some(cluster_key) => Joiner::attested(this.clone(), cluster_key)?,
                None => Joiner::new(this.clone())?,
            };
            if let Some(cluster) = joiner.expected_cluster() {
                provider.bind(cluster.id())?;
            }
            provider.write_joining(&joiner.export())?;
            joiner
        }
    };
    progress.enter(Phase::Joining(joiner.request()?));
    let (tls, _) = peer_tls(joiner.id(), joiner.identity(), source)?;
    let applicant = Applicant::new(&tls, joiner.expected_cluster(), provider)?;
    let (secrets, told) = match (join(&joiner, &applicant, &settings.addresses, tpm, stop), stored)
    {
        // The peers have already met this HSM and do not repeat the handover, so use the stored secrets.
        (Err(JoinError::Refused(Error::HsmKnown)), Some(stored)) => {
            return Ok((resume(provider, stored)?, Kind::Joining { told: Vec::new() }));
        }
        (joined, _) => joined?,
    };
    provider.write(&secrets.export())?;
    Ok((secrets, Kind::Joining { told }))
}
