//! An HSM's client port. Tasks and seeded delays stand in for the daemon's workers and thread pools.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use casemate_cluster::daemon::{wire_error, withhold_without_contact};
use casemate_cluster::runtime::Scheduler as _;
use casemate_cluster::testing::{self, Bug};
use casemate_cluster::{Cluster, ProposeError};
use casemate_crypto::digest;
use casemate_hsm::{Answered, Call, Caller, CallerChange, Leaves, Outcome, Proposal, Reader, Time};
use casemate_protocol::messages::{
    Answer, Ask, Empty, JoinRequest, ObjectReference, Request, Status,
};
use prost::Message as _;
use tokio::sync::oneshot;

use crate::client::signing;
use crate::machine::Machine;
use crate::scheduler::Simulation;
use crate::wire::{Asked, Opened};

struct State {
    /// Each connection's caller.
    connections: BTreeMap<u64, Caller>,
    /// The offset that keeps the HSM's clock monotonic.
    ahead_ms: u64,
}

/// The server of one HSM process.
pub struct Server {
    node: u64,
    reader: Reader,
    machine: Machine,
    simulation: Simulation,
    state: Mutex<State>,
}

/// A callback, and a receiver of its result.
fn callback<T: Send + 'static>() -> (impl FnOnce(T) + Send + 'static, oneshot::Receiver<T>) {
    let (sender, receiver) = oneshot::channel();
    let tell = move |result| {
        // The receiver may have crashed.
        let _delivered = sender.send(result).is_ok();
    };
    (tell, receiver)
}

impl Server {
    /// Creates a starting HSM's server.
    #[must_use]
    pub fn new(node: u64, reader: Reader, machine: Machine, simulation: Simulation) -> Self {
        let state = Mutex::new(State { connections: BTreeMap::new(), ahead_ms: 0 });
        Self { node, reader, machine, simulation, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the state machine's reader.
    #[must_use]
    pub const fn reader(&self) -> &Reader {
        &self.reader
    }

    /// The HSM's time.
    pub(crate) fn now(&self) -> Time {
        let (date, gone) = self.simulation.date_ms(self.node);
        let mut state = self.state();
        state.ahead_ms = state.ahead_ms.max(date.saturating_sub(gone));
        Time(state.ahead_ms.saturating_add(gone))
    }

    /// Advances the clock to the last applied time.
    pub fn set_clock(&self) {
        let behind = self.reader.applied_time().ms_since(self.now());
        self.state().ahead_ms += behind;
    }

    /// Answers a message. An unknown connection gets an empty reply.
    pub async fn answer(self: Arc<Self>, cluster: Arc<Cluster>, bytes: Vec<u8>) -> Vec<u8> {
        match Asked::decode(&bytes) {
            Some(Asked::Hello) => self.open(),
            Some(Asked::Request { connection, sequence, message }) => {
                let request = message.to_vec();
                self.request(&cluster, connection, sequence, request).await.unwrap_or_default()
            }
            Some(Asked::Join(request)) => self.join(&cluster, request).unwrap_or_default(),
            None => Vec::new(),
        }
    }

    fn draw<const N: usize>(&self) -> [u8; N] {
        let mut drawn = [0; N];
        for bytes in drawn.chunks_mut(8) {
            bytes.copy_from_slice(&self.simulation.random().to_le_bytes()[..bytes.len()]);
        }
        drawn
    }

    fn open(&self) -> Vec<u8> {
        let (number, exporter, nonce) = (self.simulation.random(), self.draw(), self.draw());
        let hello = self.reader.hello(nonce);
        // A distinct address for each, because wrong passwords are part of the workload and would delay their source.
        let source = IpAddr::V4(Ipv4Addr::from_bits(u32::try_from(number >> 32).unwrap_or(0)));
        let caller = Caller { source, certificate: None, exporter, nonce, log_in: None };
        self.state().connections.insert(number, caller);
        Opened { number, exporter, hello }.encode()
    }

    async fn request(
        &self,
        cluster: &Cluster,
        connection: u64,
        sequence: u64,
        request: Vec<u8>,
    ) -> Option<Vec<u8>> {
        let caller = self.state().connections.get(&connection)?.clone();
        let call = Call { sequence, request: request.into(), now: self.now() };
        let outcome = self.reader.handle(&caller, call);
        let answered = self.drive(cluster, outcome).await;
        let answered = self.release(cluster, answered).await;
        let mut state = self.state();
        let caller = state.connections.get_mut(&connection)?;
        match answered.caller {
            CallerChange::Same => {}
            CallerChange::LoggedIn(log_in) => caller.log_in = Some(log_in),
            CallerChange::LoggedOut => caller.log_in = None,
        }
        let mut reply = answered.reply;
        // The daemon sends the token only when it changes, but here replies can be reordered.
        reply.index = self.reader.index_token();
        Some(reply.encode_to_vec())
    }

    /// Holds a reply until it may be sent.
    async fn release(&self, cluster: &Cluster, mut answered: Answered) -> Answered {
        if answered.leaves == Leaves::Settled && !testing::has(Bug::SkipSettling) {
            let (tell, settled) = callback();
            cluster.await_propagation(self.reader.index().0, Box::new(tell));
            let unconfirmed: Vec<u64> = settled.await.unwrap_or_default();
            answered.reply.unconfirmed = self.reader.name_hsms(&unconfirmed);
        }
        withhold_without_contact(&self.reader, answered.leaves, &mut answered.reply);
        answered
    }

    async fn work(&self, least_us: u64, most_us: u64) {
        let time = least_us + self.simulation.random() % (most_us - least_us);
        self.simulation.sleep(Duration::from_micros(time)).await;
    }

    async fn drive(&self, cluster: &Cluster, mut outcome: Outcome) -> Answered {
        loop {
            outcome = match outcome {
                Outcome::Reply(answered) => return answered,
                Outcome::Offload(job) | Outcome::Report(job) => {
                    self.work(20, 400).await;
                    job()
                }
                Outcome::Stretch(job) => {
                    self.work(1_000, 20_000).await;
                    job()
                }
                Outcome::ConfirmThen(job) => {
                    let (tell, confirmed) = callback();
                    cluster.confirm(Box::new(tell));
                    match confirmed.await.unwrap_or(Err(ProposeError::Stopping)) {
                        Ok(()) => job(),
                        Err(error) => Outcome::error(wire_error(error)),
                    }
                }
                Outcome::WaitFor(wait) => {
                    let (tell, reached) = callback();
                    let within = Duration::from_millis(wait.within_ms);
                    cluster.wait_for(wait.index, within, Box::new(tell));
                    if reached.await.unwrap_or(false) {
                        self.work(20, 400).await;
                        (wait.job)()
                    } else {
                        return wait.late();
                    }
                }
                Outcome::Propose(proposal) => return self.propose(cluster, proposal).await,
            }
        }
    }

    async fn propose(&self, cluster: &Cluster, proposal: Proposal) -> Answered {
        if let Some(secrets) = &proposal.persist {
            self.machine.keep(secrets);
        }
        let (tell, done) = callback();
        cluster.propose(proposal.entry, Box::new(tell));
        match done.await.unwrap_or(Err(ProposeError::Stopping)) {
            Ok(committed) => (proposal.finish)(Ok(&committed.reply)),
            Err(error) => (proposal.finish)(Err(wire_error(error))),
        }
    }

    fn join(&self, cluster: &Cluster, request: &[u8]) -> Option<Vec<u8>> {
        let request = JoinRequest::decode(request).ok()?;
        let identity = digest::sha256(&[&request.identity]);
        // Join requests are too few to reach the per-source limit.
        let asker = (&identity, IpAddr::V4(Ipv4Addr::LOCALHOST));
        let considered = self.reader.consider(request, asker, self.now());
        if let Some(proposal) = considered.proposal {
            // The requester polls, and is then answered from the updated state.
            cluster.propose(proposal.entry, Box::new(|_committed| ()));
        }
        Some(considered.answer.encode_to_vec())
    }

    /// Answers a request synchronously, for the simulation's own checks.
    fn query(&self, caller: &Caller, ask: Ask) -> Option<Answer> {
        let request = Request { ask: Some(ask), ..Request::default() }.encode_to_vec().into();
        let mut outcome = self.reader.handle(caller, Call { sequence: 1, request, now: Time(0) });
        while let Outcome::Offload(job) | Outcome::Report(job) = outcome {
            outcome = job();
        }
        if let Outcome::Reply(answered) = outcome { answered.reply.answer } else { None }
    }

    /// Whether this HSM would sign with a key on one of a process's logged-in connections.
    #[must_use]
    pub fn uses(&self, key: &ObjectReference, process: [u8; 16]) -> bool {
        let callers: Vec<Caller> = self.state().connections.values().cloned().collect();
        let is_its = |caller: &&Caller| {
            caller.log_in.as_ref().is_some_and(|log_in| *log_in.client().as_bytes() == process)
        };
        callers.iter().filter(is_its).any(|caller| {
            let signed = self.query(caller, Ask::Sign(signing(key.clone())));
            matches!(signed, Some(Answer::Data(_)))
        })
    }

    fn query_anonymously(&self, ask: Ask) -> Option<Answer> {
        let (source, none) = (IpAddr::V4(Ipv4Addr::LOCALHOST), [0; 32]);
        let caller =
            Caller { source, certificate: None, exporter: none, nonce: none, log_in: None };
        self.query(&caller, ask)
    }

    /// Returns the HSM's status.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        match self.query_anonymously(Ask::Status(Empty {})) {
            Some(Answer::Status(status)) => Some(*status),
            _ => None,
        }
    }

    /// Returns the IDs of the HSMs that it advertises to clients.
    #[must_use]
    pub fn named_to_applications(&self) -> Vec<Vec<u8>> {
        match self.query_anonymously(Ask::Members(Empty {})) {
            Some(Answer::Members(members)) => members.hsms.into_iter().map(|hsm| hsm.hsm).collect(),
            _ => Vec::new(),
        }
    }
}
