//! Holds a host's claim, and answers the requests that concern it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use casemate_evidence::SignedList;
use casemate_hsm::Attester;
use casemate_protocol::Error;
use casemate_protocol::messages::admission::{self, ADMISSION_BYTES_MAX, Admission};
use casemate_protocol::messages::host::{
    self, Claim, Operation, Request, SealRequest, UNIDENTIFIED,
};
use casemate_protocol::messages::{Answer, Reply, provider};
use nix::sys::signal::Signal;
use prost::Message as _;

use super::front_ends::FrontEnds;
use super::policy::{self, Policy};
use super::record::Record;
use super::seal_report::SealReport;
use crate::configuration::Configuration;
use crate::provider_port::{Gate, PoolKey};
use crate::source_filter::{Rules, SourceFilter, ipv4};

/// What the main thread waits for.
pub(super) enum Event {
    Signal(Signal),
    Start(Box<Claim>),
}

impl From<Signal> for Event {
    fn from(signal: Signal) -> Self {
        Self::Signal(signal)
    }
}

/// A process runs at most one daemon, so this only moves forward.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Daemon {
    NotStarted,
    Running,
    Stopping,
}

struct State {
    /// `None` in standby.
    record: Option<Record>,
    daemon: Daemon,
    /// Why the accept list of the latest check does not cover this host; empty if it does.
    declined: String,
    front_ends: FrontEnds,
}

pub(super) struct Host {
    directory: PathBuf,
    policy: Policy,
    attester: Option<Arc<dyn Attester>>,
    pool_key: Option<Arc<PoolKey>>,
    seal_report: SealReport,
    events: Sender<Event>,
    state: Mutex<State>,
    pub(super) filter: SourceFilter,
}

impl Host {
    /// Loads the claim, and resumes it if that needs nothing from the provider. `has_data` tells
    /// whether the directory holds anything of a member.
    pub(super) fn open(
        configuration: &Configuration,
        has_data: bool,
        policy: Policy,
        attester: Option<Arc<dyn Attester>>,
        seal_report: SealReport,
        events: Sender<Event>,
    ) -> Self {
        let directory = &configuration.data_directory;
        let record = match Record::read(directory) {
            Ok(None) if has_data => Some(unidentified("the data directory has data but no claim")),
            Ok(record) => record,
            Err(error) => Some(unidentified(&format!("the claim cannot be read: {error}"))),
        };
        let mut front_ends = FrontEnds::default();
        for &address in record.iter().flat_map(|it| &it.front_ends) {
            front_ends.note(address.into(), Instant::now());
        }
        let state = Mutex::new(State {
            record: record.clone(),
            daemon: Daemon::NotStarted,
            declined: String::new(),
            front_ends,
        });
        let host = Self {
            directory: directory.clone(),
            policy,
            attester,
            pool_key: configuration.pool_key.clone(),
            seal_report,
            events,
            state,
            filter: SourceFilter::default(),
        };
        host.apply_rules(&host.state());
        match record {
            None => tracing::info!("in standby: waiting for a claim"),
            Some(Record { claim, stopped: false, .. }) if policy::check(policy, &claim).is_ok() => {
                host.start(&mut host.state(), claim);
            }
            Some(Record { claim, failure, .. }) => {
                tracing::info!(claim = claim.name, failure, "waiting for the claim to be repeated");
            }
        }
        host
    }

    /// Keeps the next process from failing in the same way, so that the provider can reach it.
    pub(super) fn record_failure(&self, failure: String) {
        let stored = self.mark_stopped(&mut self.state(), failure);
        if let Err(error) = stored {
            tracing::warn!(%error, "cannot record the failure");
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn start(&self, state: &mut State, claim: Claim) {
        tracing::info!(claim = claim.name, cluster = claim.cluster, "starting the claimed daemon");
        state.daemon = Daemon::Running;
        drop(self.events.send(Event::Start(Box::new(claim))));
    }

    fn apply_rules(&self, state: &State) {
        let Some(record) = &state.record else { return };
        self.filter.store(Arc::new(Rules {
            claim: record.claim.name.clone(),
            admission: record.admission.clone().unwrap_or_else(Admission::unrestricted),
            provider: state.front_ends.addresses().collect(),
        }));
    }

    fn note_front_end(&self, state: &mut State, peer: SocketAddr) {
        if ipv4(peer).is_some_and(|address| state.front_ends.note(address, Instant::now())) {
            // A failed disk must not keep a front end from the keys.
            if self.amend(state, |_| {}).is_err() {
                self.apply_rules(state);
            }
        }
    }

    /// Changes the record of a known claim. A write after the start of a zeroization is erased too.
    fn amend(&self, state: &mut State, change: impl FnOnce(&mut Record)) -> Result<(), Error> {
        let known = state.record.clone().filter(|it| it.claim.name != UNIDENTIFIED);
        let Some(mut record) = known else { return Ok(()) };
        change(&mut record);
        self.store(state, record)
    }

    fn store(&self, state: &mut State, mut record: Record) -> Result<(), Error> {
        record.front_ends = state.front_ends.addresses().map(Into::into).collect();
        record.write(&self.directory).map_err(|error| {
            tracing::error!(%error, "cannot store the claim");
            Error::WritesRefusedDiskFailed
        })?;
        state.record = Some(record);
        self.apply_rules(state);
        Ok(())
    }

    fn mark_stopped(&self, state: &mut State, failure: String) -> Result<(), Error> {
        self.amend(state, |record| (record.stopped, record.failure) = (true, failure))?;
        if state.daemon == Daemon::Running {
            state.daemon = Daemon::Stopping;
        }
        Ok(())
    }

    /// Checks a claim for a free host. The members or the customer decide again, so this only spares a failed attempt.
    fn check_new(&self, state: &mut State, claim: &Claim) -> Result<(), Error> {
        policy::check(self.policy, claim)?;
        let Some(custody) = &claim.custody else { return Ok(()) };
        let attester = self.attester.as_deref().ok_or(Error::HostNotAccepted)?;
        if custody.accept_list.is_empty() {
            return Ok(());
        }
        state.declined.clear();
        casemate_hsm::check_host(attester, &custody.accept_list).map_err(|cause| {
            tracing::info!(cluster = claim.cluster, %cause, "declined a claim");
            state.declined = match SignedList::decode(&custody.accept_list) {
                Ok(signed) => {
                    let list = signed.unverified();
                    format!("the accept list {:?}, number {}: {cause}", list.name(), list.number())
                }
                Err(_) => format!("an accept list: {cause}"),
            };
            cause.into()
        })
    }

    fn claim(
        &self,
        state: &mut State,
        claim: Claim,
        admission: Option<Admission>,
    ) -> Result<(), Error> {
        // A member that a newer list has dropped must still start.
        match state.record {
            Some(_) => policy::check(self.policy, &claim)?,
            None => self.check_new(state, &claim)?,
        }
        match (&state.record, state.daemon) {
            (Some(held), _) if !policy::is_repeated(&held.claim, &claim) => Err(Error::HostClaimed),
            // A member whose disk is gone must join again under a new name.
            (None, _) if claim.start.is_none() => Err(Error::ClaimMismatch),
            (_, Daemon::Running) => Ok(()),
            (_, Daemon::Stopping) => Err(Error::ShuttingDown),
            (_, Daemon::NotStarted) => {
                let admission = admission.or_else(|| state.record.as_ref()?.admission.clone());
                self.store(state, Record { admission, ..Record::of(&claim) })?;
                self.start(state, claim);
                Ok(())
            }
        }
    }

    fn describe(&self, state: &State) -> host::Host {
        let pool_key = self.pool_key.as_deref();
        host::Host {
            claim: state.record.as_ref().map(|record| record.claim.clone()),
            running: state.daemon != Daemon::NotStarted,
            has_keys: std::fs::exists(self.directory.join("module.sealed")).unwrap_or(true),
            failure: state.record.as_ref().map_or(&state.declined, |it| &it.failure).clone(),
            attested: self.policy.attested,
            needs_passphrase: self.policy.needs_passphrase,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pool_key_sha256: pool_key.map(|it| it.fingerprint().to_vec()).unwrap_or_default(),
            recipients_sha256: pool_key.map(PoolKey::named_recipients).unwrap_or_default(),
        }
    }
}

/// Data that the provider can only zeroize, and only by asking for exactly that.
fn unidentified(failure: &str) -> Record {
    let claim = Claim { name: UNIDENTIFIED.to_owned(), ..Claim::default() };
    Record { claim, stopped: true, failure: failure.to_owned(), ..Record::default() }
}

impl Gate for Host {
    fn screen(
        &self,
        peer: SocketAddr,
        frame: &[u8],
        operation: Option<&provider::Operation>,
    ) -> Option<Reply> {
        let (Ok(request), Ok(admission)) =
            (Request::decode(frame), admission::Request::decode(frame))
        else {
            return Some(Reply::error(Error::Malformed));
        };
        if SealRequest::decode(frame).is_ok_and(|it| it.report) {
            return Some(self.seal_report.reply());
        }
        let state = &mut *self.state();
        self.note_front_end(state, peer);
        let is_ours = state.record.as_ref().is_some_and(|it| it.claim.name == request.claim);
        let result = match (request.operation, operation) {
            (Some(_), Some(_)) => Err(Error::Malformed),
            _ if admission.encoded_len() > ADMISSION_BYTES_MAX => Err(Error::ClaimInvalid),
            (Some(Operation::Describe(_)), _) => {
                return Some(Reply::new(Answer::Host(Box::new(self.describe(state)))));
            }
            (Some(Operation::Claim(claim)), _) => self.claim(state, *claim, admission.set),
            (Some(Operation::Check(claim)), _) => self.check_new(state, &claim),
            _ if !is_ours => Err(Error::ClaimMismatch),
            (Some(Operation::Stop(_)), _) => self.mark_stopped(state, String::new()),
            (None, None) if admission.describe => {
                return Some(Reply::new(Answer::Admission(self.filter.load().admission.clone())));
            }
            (None, None) if admission.set.is_some() => {
                self.amend(state, |record| record.admission = admission.set)
            }
            (None, Some(provider::Operation::Zeroize(_))) => return None,
            (None, _) if state.daemon == Daemon::Running => return None,
            (None, _) => Err(Error::ClaimStopped),
        };
        Some(result.map_or_else(Reply::error, |()| Reply::done()))
    }

    fn replied(&self) {
        if self.state().daemon == Daemon::Stopping {
            drop(self.events.send(Signal::SIGTERM.into()));
        }
    }
}
