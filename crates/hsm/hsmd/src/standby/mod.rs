//! The daemon of a pool host: it has no cluster and serves only the provider port until a claim
//! tells it to create, join or restore one.
//!
//! ```text
//! standby ──claim──▶ running ──stop, failure──▶ stopped ──the same claim──▶ running
//!    ▲                  └──────── zeroize ─────────┘
//!    └─────────────────────────────┘
//! ```
//!
//! A process runs at most one HSM or witness and then exits, which releases the keys in memory. The
//! service manager must always start the next one.

mod front_ends;
mod host;
mod policy;
mod record;
mod seal_report;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use casemate_cluster::disk::{Disk, RealDisk};
use casemate_crypto::Secret;
use casemate_protocol::messages::host::{Claim, Start};
use nix::sys::signal::Signal;

use self::host::{Event, Host};
use self::policy::Policy;
use self::seal_report::SealReport;
use crate::configuration::{Address, Configuration, Create, CustodyTerms, Join, Sealing};
use crate::notify::notify;
use crate::provider_port::{Gate, ProviderPort};
use crate::sandboxing::Unconfined;
use crate::sealing_provider::LockedProvider;
use crate::start::{self, Confined, Ports, StartError};
use crate::tls::client_verifier;
use crate::tpm::Tpm;
use crate::{attester, log, witness, zeroize};

/// Waits for a claim, and runs its daemon until that stops.
pub(crate) fn run(mut configuration: Configuration) -> Result<(), StartError> {
    let signals = start::block_signals()?;
    let process = Unconfined::begin(&configuration, configuration.limits.connections)?;
    let directory = &configuration.data_directory;
    let provider = LockedProvider::new(directory, configuration.sealing())?;
    let clients = configuration.client_certificates.as_ref();
    let clients = clients.map(|clients| client_verifier(&clients.ca)).transpose()?;
    start::check_files_of_new_member(&configuration)?;
    let disk: Arc<dyn Disk> = Arc::new(open_disk(&configuration)?);
    let provider = process.unlock(provider)?;
    let port = configuration.provider.as_ref().map(ProviderPort::bind).transpose()?;
    let tpm = configuration.attestation.as_ref().map(Tpm::open).transpose()?;
    let seal_report = SealReport::open();
    process.confine()?;
    let (sender, events) = start::wait_for_signals(signals)?;
    let policy = Policy {
        attested: configuration.standby.as_ref().is_some_and(|standby| standby.attested),
        needs_passphrase: matches!(configuration.sealing(), Sealing::File),
    };
    let has_data = provider.has_module() || casemate_cluster::has_log(disk.as_ref())?;
    let attester = attester::of(&provider);
    let host = Host::open(&configuration, has_data, policy, attester, seal_report, sender);
    let host = Arc::new(host);
    let gate: Arc<dyn Gate> = Arc::<Host>::clone(&host);
    let progress =
        ProviderPort::start(port, &configuration, Some(gate)).map_err(StartError::Thread)?;
    notify("READY=1");
    let Ok(Event::Start(mut claim)) = events.recv() else {
        tracing::info!("stopping before a claim arrived");
        return Ok(());
    };
    let provider = match Secret::from_vec(std::mem::take(&mut claim.passphrase)) {
        passphrase if passphrase.is_empty() => provider,
        passphrase => provider.with_passphrase(passphrase),
    };
    let filter = Arc::clone(&host.filter);
    if let Some(interface) = filter.load().interface() {
        configuration.advertise = Some(SocketAddr::from(interface).into());
    }
    let confined = Confined { provider, clients, disk, tpm, progress, filter };
    serve(&configure(configuration, &claim), confined, events).map_err(|error| {
        host.record_failure(log::chain(&error));
        StartError::Claimed(Box::new(error))
    })
}

/// Completes a zeroization first: the process that began it may have written more before it ended.
fn open_disk(configuration: &Configuration) -> Result<RealDisk, StartError> {
    let (disk, directory) = (start::open_disk(configuration)?, &configuration.data_directory);
    match zeroize::release_claim(directory) {
        Ok(false) => Ok(disk),
        // The lock file is gone too.
        Ok(true) => start::open_disk(configuration),
        Err(source) => Err(StartError::Directory { path: directory.display().to_string(), source }),
    }
}

/// The configuration that the daemon of an accepted claim would have on a host of its own.
fn configure(mut configuration: Configuration, claim: &Claim) -> Configuration {
    configuration.zone.clone_from(&claim.zone);
    configuration.custody = claim.custody.clone().map(CustodyTerms);
    if claim.witness {
        configuration.become_witness();
    }
    match claim.start.clone() {
        Some(Start::Create(create)) => {
            let (fips_mode, activation_open) = (create.fips_mode, create.activation_open);
            configuration.create = Some(Create { fips_mode, activation_open, ..Create::default() });
        }
        Some(Start::Join(join)) => {
            let addresses: Vec<_> =
                join.addresses.into_iter().flat_map(Address::try_from).collect();
            // A member gets them too, after its host and perhaps its peers' have changed address.
            configuration.peer_hints.extend(addresses.iter().cloned());
            configuration.join = Some(Join { addresses });
        }
        Some(Start::Restore(_)) => configuration.restore = true,
        None => {}
    }
    configuration
}

fn serve(
    configuration: &Configuration,
    confined: Confined,
    events: Receiver<Event>,
) -> Result<(), StartError> {
    if configuration.witness {
        let Confined { provider, disk, progress, .. } = confined;
        let listener = start::bind(configuration.peer_socket())?;
        let (_sender, signals) = forward_signals(events)?;
        witness::serve(configuration, &provider, disk, listener, &progress, &signals)
    } else {
        start::serve(configuration, confined, Ports::bind(configuration)?, forward_signals(events)?)
    }
}

fn forward_signals<E: From<Signal> + Send + 'static>(
    events: Receiver<Event>,
) -> Result<(Sender<E>, Receiver<E>), StartError> {
    let (sender, receiver) = channel();
    let forward = sender.clone();
    let thread = std::thread::Builder::new().name("casemate-standby".to_owned());
    let work = move || {
        if let Ok(Event::Signal(signal)) = events.recv() {
            drop(forward.send(E::from(signal)));
        }
    };
    thread.spawn(work).map_err(StartError::Thread)?;
    Ok((sender, receiver))
}
