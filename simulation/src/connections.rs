//! A simulated application's connections, one per HSM. It logs in once by password, and then by ticket.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use casemate_client::core::{
    CallWatermark, ClientWatermark, HSMS_MAX, HsmWatermark, Hsms, ReplyVisibility,
};
use casemate_cluster::runtime::Timer;
use casemate_cluster::testing::{self, Bug};
use casemate_crypto::{Hash, hmac};
use casemate_protocol::messages::{
    Answer, Ask, Empty, LogIn, LoggedIn, Reply, Request, ServerHello, UseTicket,
};
use casemate_protocol::{Error, statements};
use prost::Message as _;

use crate::application::User;
use crate::network::APPLICATIONS;
use crate::random::Random;
use crate::wire::{Asked, Opened};
use crate::world::World;

/// Why an attempt gave no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failed {
    /// The HSM refused.
    Refused(Error),
    Lost,
}

struct Connection {
    opened: Opened,
    /// The login that it has adopted; 0 for none.
    log_in: u64,
    /// The newest index that the HSM has reported on it.
    watermark: Arc<HsmWatermark>,
}

struct State {
    random: Random,
    sequence: u64,
    /// The login that a connection must adopt before use. Incremented to simulate a new process.
    log_in: u64,
    ticket: Option<LoggedIn>,
    /// Whether a password login is in progress. Other connections wait for its ticket.
    by_password: bool,
    connections: BTreeMap<usize, Connection>,
    /// HSMs with a health check in progress.
    checking: BTreeSet<usize>,
    seen: ClientWatermark,
    /// The IDs of HSMs that did not confirm a revocation.
    unconfirmed: BTreeSet<Vec<u8>>,
}

pub(crate) struct Connections {
    world: World,
    host: u64,
    user: Option<User>,
    instance: [u8; 16],
    /// An arbitrary origin for the `Instant`s that the core needs.
    start: Instant,
    /// The core's state of each HSM, indexed by node ID.
    pub(crate) hsms: Hsms,
    state: Mutex<State>,
}

/// The timeout of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before connecting to a second HSM, because many applications make only one call.
const WARM_UP: Duration = Duration::from_millis(500);
/// How long to wait for the first HSM before trying the next.
const PROBE_NEXT_AFTER: Duration = Duration::from_millis(100);
/// How many calls in 1,000 come from a different thread than the last.
const OTHER_THREAD_PER_MILLE: u64 = 300;
const PAUSE: Duration = Duration::from_millis(2);

impl Connections {
    pub(crate) fn new(world: &World, host: u64, user: Option<User>, mut random: Random) -> Self {
        let mut instance = [0; 16];
        random.fill(&mut instance);
        let start = Instant::now();
        // Spread clients over the HSMs.
        let spread = u32::try_from(random.below(32)).unwrap_or(0);
        let hsms = Hsms::new(spread, start + world.simulation.time());
        let state = Mutex::new(State {
            random,
            sequence: 0,
            log_in: 1,
            ticket: None,
            by_password: false,
            connections: BTreeMap::new(),
            checking: BTreeSet::new(),
            seen: ClientWatermark::default(),
            unconfirmed: BTreeSet::new(),
        });
        Self { world: world.clone(), host, user, instance, start, hsms, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) const fn world(&self) -> &World {
        &self.world
    }

    pub(crate) const fn has_user(&self) -> bool {
        self.user.is_some()
    }

    pub(crate) fn now(&self) -> Instant {
        self.start + self.world.simulation.time()
    }

    pub(crate) fn sleep_until(&self, until: Instant) -> Timer {
        self.world.simulation.sleep(until.saturating_duration_since(self.now()))
    }

    pub(crate) fn next_sequence(&self) -> u64 {
        let mut state = self.state();
        state.sequence += 1;
        state.sequence
    }

    /// Sometimes picks another HSM, as a different thread would.
    pub(crate) fn of_another_thread(&self) -> Option<usize> {
        let elsewhere = self.state().random.chance(OTHER_THREAD_PER_MILLE);
        if elsewhere { self.any_ready() } else { None }
    }

    /// Returns a random ready HSM.
    pub(crate) fn any_ready(&self) -> Option<usize> {
        let ready: Vec<usize> = (0..HSMS_MAX).filter(|hsm| self.hsms.is_ready(*hsm)).collect();
        self.state().random.pick(&ready).copied()
    }

    /// Learns new HSMs, and forgets those whose machines are gone.
    pub(crate) fn find_hsms(&self) {
        let (now, nodes) = (self.now(), self.world.hsms());
        let nodes: BTreeSet<usize> =
            nodes.into_iter().filter_map(|node| usize::try_from(node).ok()).collect();
        let known: Vec<usize> = (0..HSMS_MAX).filter(|hsm| self.hsms.is_known(*hsm)).collect();
        for gone in known.iter().filter(|hsm| !nodes.contains(hsm)) {
            self.hsms.forget(*gone);
            self.state().connections.remove(gone);
        }
        let new: Vec<usize> = nodes.into_iter().filter(|hsm| !known.contains(hsm)).collect();
        let first = known.is_empty().then(|| self.state().random.index(new.len()));
        for (place, hsm) in new.into_iter().enumerate() {
            self.hsms
                .schedule_health_check(hsm, if first == Some(place) { now } else { now + WARM_UP });
        }
    }

    /// Starts the health checks that are due.
    pub(crate) fn start_due_checks(self: &Arc<Self>) {
        while let Some(hsm) = self.hsms.due(self.now()) {
            if self.state().checking.insert(hsm) {
                let connections = Arc::clone(self);
                self.world.spawn(async move { connections.schedule_health_check(hsm).await });
            }
        }
    }

    /// Connects until an HSM is ready or the deadline passes.
    pub(crate) async fn connect(self: &Arc<Self>, until: Instant) {
        let mut probed = self.now();
        while !self.hsms.is_any_ready() && self.now() < until {
            if self.now() >= probed + PROBE_NEXT_AFTER {
                probed = self.now();
                self.hsms.probe_next(probed);
            }
            self.start_due_checks();
            self.world.simulation.sleep(PAUSE).await;
        }
    }

    async fn schedule_health_check(&self, hsm: usize) {
        let prepared = self.prepare(hsm).await;
        let now = self.now();
        self.state().checking.remove(&hsm);
        if !self.hsms.is_known(hsm) {
            return;
        }
        if prepared.is_ok() {
            self.hsms.mark_ready(hsm, now);
        } else {
            self.state().connections.remove(&hsm);
            self.hsms.failed(hsm, now);
        }
    }

    async fn prepare(&self, hsm: usize) -> Result<(), Failed> {
        let there = self.state().connections.contains_key(&hsm);
        if !there {
            let node = u64::try_from(hsm).unwrap_or(u64::MAX);
            let to = (node, APPLICATIONS);
            let asked = Asked::Hello.encode();
            let answer = self.world.network.ask(self.host, to, asked, ATTEMPT_TIMEOUT).await;
            let opened = answer.ok().and_then(|answer| Opened::decode(&answer));
            let opened = opened.ok_or(Failed::Lost)?;
            let connection = Connection { opened, log_in: 0, watermark: Arc::default() };
            self.state().connections.insert(hsm, connection);
        }
        // A newer login may have started meanwhile.
        while self.user.is_some() && !self.is_logged_in(hsm)? {
            self.log_in(hsm).await?;
        }
        if self.hsms.is_refusing(hsm) {
            self.look(hsm).await?;
        }
        Ok(())
    }

    fn is_logged_in(&self, hsm: usize) -> Result<bool, Failed> {
        let state = self.state();
        let connection = state.connections.get(&hsm).ok_or(Failed::Lost)?;
        Ok(connection.log_in == state.log_in)
    }

    /// Logs a connection in, by ticket if there is one.
    async fn log_in(&self, hsm: usize) -> Result<(), Failed> {
        let Some(user) = &self.user else { return Ok(()) };
        let (ask, log_in, by_password) = {
            let mut state = self.state();
            let state = &mut *state;
            let connection = state.connections.get(&hsm).ok_or(Failed::Lost)?;
            let ask = match &state.ticket {
                Some(ticket) => {
                    let mut nonce = [0; 32];
                    state.random.fill(&mut nonce);
                    let proof = statements::ticket_proof(&connection.opened.exporter, &nonce);
                    let proof = hmac::sign(Hash::Sha256, &ticket.secret, &[&proof]);
                    let (ticket, nonce) = (ticket.ticket.clone(), nonce.to_vec());
                    Some(Ask::UseTicket(UseTicket {
                        ticket,
                        nonce,
                        proof: proof.as_ref().to_vec(),
                    }))
                }
                None if state.by_password => None,
                None => Some(Ask::LogIn(LogIn {
                    user: user.name.clone(),
                    password: user.password.clone(),
                    role: user.role.number(),
                    client: self.instance.to_vec(),
                })),
            };
            let by_password = matches!(ask, Some(Ask::LogIn(_)));
            state.by_password |= by_password;
            (ask, state.log_in, by_password)
        };
        let Some(ask) = ask else {
            self.world.simulation.sleep(PAUSE).await;
            return Ok(());
        };
        let request = Request { ask: Some(ask), ..Request::default() };
        let answer = self.ask(hsm, self.next_sequence(), &request).await;
        let mut state = self.state();
        state.by_password &= !by_password;
        if log_in != state.log_in {
            // The application has become a new process meanwhile.
            return Err(Failed::Lost);
        }
        match answer {
            Ok(Answer::LoggedIn(logged_in)) => {
                state.ticket = Some(logged_in);
                let connection = state.connections.get_mut(&hsm).ok_or(Failed::Lost)?;
                connection.log_in = log_in;
                Ok(())
            }
            Ok(_) => Err(Failed::Refused(Error::Malformed)),
            Err(failed) => {
                if failed == Failed::Refused(Error::TicketInvalid) {
                    // The next attempt uses the password.
                    state.ticket = None;
                }
                Err(failed)
            }
        }
    }

    /// Checks that an HSM is up, and whether it accepts writes.
    pub(crate) async fn look(&self, hsm: usize) -> Result<(), Failed> {
        let request = Request { ask: Some(Ask::Members(Empty {})), ..Request::default() };
        match self.ask(hsm, self.next_sequence(), &request).await? {
            Answer::Members(members) => {
                self.hsms.set_refusing_writes(hsm, members.refuses.is_some(), self.now());
                self.hsms.set_leader(hsm, members.leads);
                Ok(())
            }
            _ => Err(Failed::Refused(Error::Malformed)),
        }
    }

    /// Returns the index token to send, if this HSM may be behind it.
    pub(crate) fn seen_for(&self, hsm: usize, call: &mut CallWatermark) -> Vec<u8> {
        let state = self.state();
        let connection = state.connections.get(&hsm);
        let token = connection.map(|connection| call.token(&state.seen, &connection.watermark));
        token.filter(|_| !testing::has(Bug::SkipSession)).unwrap_or_default()
    }

    /// Sends a request once.
    pub(crate) async fn ask(
        &self,
        hsm: usize,
        sequence: u64,
        request: &Request,
    ) -> Result<Answer, Failed> {
        let (connection, watermark) = {
            let state = self.state();
            let connection = state.connections.get(&hsm).ok_or(Failed::Lost)?;
            let logs_in = matches!(request.ask, Some(Ask::LogIn(_) | Ask::UseTicket(_)));
            let is_check = matches!(request.ask, Some(Ask::Members(_)));
            if self.has_user() && connection.log_in != state.log_in && !logs_in && !is_check {
                return Err(Failed::Lost);
            }
            (connection.opened.number, Arc::clone(&connection.watermark))
        };
        let node = u64::try_from(hsm).unwrap_or(u64::MAX);
        let message = request.encode_to_vec();
        let asked = Asked::Request { connection, sequence, message: &message }.encode();
        let answer =
            self.world.network.ask(self.host, (node, APPLICATIONS), asked, ATTEMPT_TIMEOUT).await;
        let reply = answer.ok().filter(|answer| !answer.is_empty());
        let reply = reply.and_then(|reply| Reply::decode(reply.as_slice()).ok());
        let mut state = self.state();
        let state = &mut *state;
        let Some(mut reply) = reply else {
            let same = |it: &Connection| it.opened.number == connection;
            if state.connections.get(&hsm).is_some_and(same) {
                state.connections.remove(&hsm);
            }
            return Err(Failed::Lost);
        };
        state.unconfirmed.extend(reply.unconfirmed.drain(..));
        let shows = request.ask.as_ref().map_or(ReplyVisibility::State, ReplyVisibility::by);
        let answer = state.seen.read(reply, &watermark, shows).unwrap_or(Err(Error::Malformed));
        answer.map_err(Failed::Refused)
    }

    /// Drops the login and connections, like a new process. A password login needs a current HSM, whereas a partitioned
    /// one would accept a ticket.
    pub(crate) fn reset_login(&self) {
        if !self.has_user() {
            return;
        }
        let known: Vec<usize> = (0..HSMS_MAX).filter(|hsm| self.hsms.is_known(*hsm)).collect();
        let first = {
            let mut state = self.state();
            state.log_in += 1;
            (state.ticket, state.by_password) = (None, false);
            state.connections.clear();
            state.seen = ClientWatermark::default();
            state.random.pick(&known).copied()
        };
        let now = self.now();
        known.iter().for_each(|hsm| self.hsms.mark_suspect(*hsm, now + WARM_UP));
        if let Some(first) = first {
            self.hsms.schedule_health_check(first, now);
        }
    }

    /// Drops all connections.
    pub(crate) fn drop_all(&self) {
        self.state().connections.clear();
        let now = self.now();
        (0..HSMS_MAX).for_each(|hsm| self.hsms.mark_suspect(hsm, now));
    }

    /// Takes the HSMs reported as unconfirmed since the last call.
    pub(crate) fn take_unconfirmed(&self) -> BTreeSet<Vec<u8>> {
        std::mem::take(&mut self.state().unconfirmed)
    }

    /// Returns the client instance ID.
    pub(crate) const fn instance(&self) -> [u8; 16] {
        self.instance
    }

    /// Returns a connected HSM's hello.
    pub(crate) fn hello(&self) -> Option<ServerHello> {
        let state = self.state();
        state.connections.values().next().map(|connection| connection.opened.hello.clone())
    }
}
