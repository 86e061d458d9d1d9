//! Executes one call: performs the actions of [`crate::core`] on real connections.
//!
//! Normally that is one request on one connection. A silent HSM adds a health check, and then the same request to
//! another HSM.

pub(crate) mod approvals;
#[cfg(all(unix, feature = "tokio"))]
pub(crate) mod asynchronous;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use casemate_crypto::Wiped;
use casemate_protocol::Error;
use casemate_protocol::messages::{Answer, Ask, Request};

use crate::client::{Client, final_error, wipe_password};
use crate::core::{ATTEMPTS_MAX, Call, CallWatermark, Failure, Kind, Next, ReplyVisibility};
use crate::error::{AttemptError, ClientError};
use crate::link::{Link, Pending};
use crate::maintenance::backoff;
use crate::sync::lock;
use crate::waiter::Asking;

/// How long a thread blocks on a full socket before the core regains control.
const SEND_TIMEOUT: Duration = Duration::from_millis(100);
/// How long an HSM may wait to reach the request's index token, if other HSMs are ready.
const CATCH_UP_MS: u64 = 100;
/// The polling interval while a thread waits for several HSMs, or for room in the write window. It doubles.
const PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(5);

/// An answer and its origin.
pub(crate) struct Answered {
    pub(crate) answer: Answer,
    pub(crate) hsm: usize,
    pub(crate) link: Arc<Link>,
}

/// Why a call ended without an answer.
enum End {
    /// A retry would fail in the same way.
    Final(AttemptError),
    /// The deadline passed, with the latest cause.
    TooLate(String),
}

/// The outcome of an attempt and its HSM, if one ended.
type AttemptOutcome = Option<(usize, Result<Answered, AttemptError>)>;

/// An undecoded reply, with its HSM and connection.
type Reply = (usize, Arc<Link>, Result<Wiped, AttemptError>);

/// An attempt in flight.
struct Attempt {
    hsm: usize,
    pending: Pending,
    /// The outstanding health check.
    health_check: Option<Pending>,
}

/// A call in progress.
struct Calling<'a> {
    client: &'a Client,
    call: Call<'a>,
    kind: Kind,
    required: CallWatermark,
    request: &'a mut Request,
    sequence: u64,
    attempts: [Option<Attempt>; ATTEMPTS_MAX],
    cause: Option<AttemptError>,
    /// When the latest attempt got its connection.
    sent: Option<Instant>,
}

/// Holds a position in the write window until dropped.
struct WriteGuard<'a>(&'a Client, u64);

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        lock(&self.0.changes).end(self.1);
    }
}

thread_local! {
    /// This thread's affinity: the client's number, its count of arrivals, and the HSM last used. It keeps a sequence
    /// of calls, such as a backup's, on one HSM. The use of keys neither follows nor changes it.
    static AFFINITY: Cell<(u64, u32, usize)> = const { Cell::new((0, 0, 0)) };
}

/// Returns a number per thread, so that threads spread over the connections of an HSM.
fn thread_number() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static NUMBER: usize = NEXT.fetch_add(1, Ordering::Relaxed);
    }
    NUMBER.try_with(|number| *number).unwrap_or(0)
}

impl Client {
    /// Sends a request within a deadline. It keeps its sequence number through all attempts, so it takes effect once.
    pub(crate) fn ask(&self, ask: Ask, within: Duration) -> Result<Answered, ClientError> {
        let _asking = Asking::begin();
        let begun = Instant::now();
        self.await_suspension();
        if self.hsms.is_any_ready() {
            self.maintain_others(begun);
        }
        let approvals = self.scopes.approvals();
        let mut request = Request { ask: Some(ask), approvals, ..Request::default() };
        let outcome = self.number_and_send(&mut request, begun + within);
        wipe_password(&mut request);
        self.conclude(&request, outcome, within)
    }

    fn conclude(
        &self,
        request: &Request,
        outcome: Result<Answered, End>,
        within: Duration,
    ) -> Result<Answered, ClientError> {
        match outcome {
            Ok(answered) => {
                self.report_recovery();
                self.log_in.record_success(&answered.link);
                if !self.takes_turns(request) {
                    let here = (self.number, self.hsms.arrivals(), answered.hsm);
                    // Fails only while the thread exits.
                    let _stored = AFFINITY.try_with(|last| last.set(here)).is_ok();
                }
                Ok(answered)
            }
            Err(End::Final(cause)) => Err(final_error(cause, within)),
            Err(End::TooLate(cause)) => {
                self.report_outage("no HSM answers in time", &cause);
                let deadline_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
                Err(ClientError::DeadlineExceeded { deadline_ms, cause })
            }
        }
    }

    fn takes_turns(&self, request: &Request) -> bool {
        self.config.every_hsm && request.ask.as_ref().is_some_and(approvals::uses_key)
    }

    fn start_call(&self, request: &Request, kind: Kind, deadline: Instant) -> Call<'_> {
        if self.takes_turns(request) {
            return Call::using_key(&self.hsms, kind, Instant::now(), deadline);
        }
        let (client, arrivals, hsm) = AFFINITY.try_with(Cell::get).unwrap_or_default();
        let last = ((client, arrivals) == (self.number, self.hsms.arrivals())).then_some(hsm);
        Call::new(&self.hsms, kind, last, deadline)
    }

    fn number_and_send(&self, request: &mut Request, deadline: Instant) -> Result<Answered, End> {
        let approved = |ask| !request.approvals.is_empty() && approvals::uses_key(ask);
        let change = request.ask.as_ref().is_some_and(|ask| ask.changes_state() || approved(ask));
        let (sequence, _guard) = if change {
            let (sequence, waiting) = self.begin_change(deadline)?;
            (sequence, Some(waiting))
        } else {
            (self.next_sequence(), None)
        };
        let kind = match &request.ask {
            Some(Ask::GenerateKeyPair(_)) if change => Kind::Generation,
            _ if change => Kind::Change,
            _ => Kind::Read,
        };
        Calling::new(self, request, kind, sequence, deadline).run(deadline)
    }

    /// Waits for room in the write window, and returns the write's sequence number.
    fn begin_change(&self, deadline: Instant) -> Result<(u64, WriteGuard<'_>), End> {
        loop {
            let mut changes = lock(&self.changes);
            if let Some(change) = changes.begin() {
                // Under the lock, so that sequence numbers follow the window's order.
                return Ok((self.next_sequence(), WriteGuard(self, change)));
            }
            drop(changes);
            if Instant::now() >= deadline {
                return Err(End::TooLate(AttemptError::WriteWindowFull.to_string()));
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Returns this thread's connection to an HSM.
    pub(crate) fn link(&self, hsm: usize, now: Instant) -> Option<Arc<Link>> {
        let (log_in, waiting) = (self.log_in_number(), self.hsms.waiting(hsm));
        let endpoint = self.endpoints.get(hsm)?;
        let (link, needs_more) = endpoint.link(thread_number(), log_in, waiting, now)?;
        if needs_more {
            self.hsms.schedule_health_check(hsm, now);
        }
        Some(link)
    }
}

impl<'a> Calling<'a> {
    fn new(
        client: &'a Client,
        request: &'a mut Request,
        kind: Kind,
        sequence: u64,
        deadline: Instant,
    ) -> Self {
        let call = client.start_call(request, kind, deadline);
        let required = CallWatermark::of(request.ask.as_ref());
        let attempts = [const { None }; ATTEMPTS_MAX];
        Self { client, call, kind, required, request, sequence, attempts, cause: None, sent: None }
    }

    fn run(mut self, deadline: Instant) -> Result<Answered, End> {
        let begun = Instant::now();
        let mut now = begun;
        loop {
            let outcome = match self.call.next(now) {
                Next::Ask(hsm) => self.send(hsm, now, |link, sequence, request| {
                    link.ask(sequence, request, now + SEND_TIMEOUT)
                }),
                Next::Wait(until) if self.is_login() => {
                    let backoff = backoff(now - begun);
                    self.wait(until.max(now + backoff).min(deadline), backoff)
                }
                Next::Wait(until) => self.wait(until, Duration::ZERO),
                Next::Look(hsm) => {
                    self.health_check(hsm);
                    None
                }
                Next::Connect(until) => {
                    self.client.connect(until).map_err(End::Final)?;
                    None
                }
                Next::LogIn => {
                    self.drop_expired_links();
                    None
                }
                Next::GiveUp => return Err(self.give_up()),
                Next::TooLate => return Err(End::TooLate(self.timeout_cause())),
            };
            now = Instant::now();
            if let Some(answered) = self.settle(outcome, now) {
                return Ok(answered);
            }
        }
    }

    /// Closes the connections that may carry the expired login. A newer connection stays, because another call that
    /// was refused too may be logging in on it.
    fn drop_expired_links(&self) {
        self.client.drop_links_opened_by(self.sent.unwrap_or_else(Instant::now));
    }

    const fn is_login(&self) -> bool {
        matches!(self.request.ask, Some(Ask::LogIn(_) | Ask::ContinueLogIn(_)))
    }

    fn give_up(&mut self) -> End {
        self.cause.take().map_or_else(|| End::TooLate(self.timeout_cause()), End::Final)
    }

    /// Reports an attempt's outcome to the core, and returns its answer if it has one.
    fn settle(&mut self, outcome: AttemptOutcome, now: Instant) -> Option<Answered> {
        let (hsm, outcome) = outcome?;
        let answered = outcome.map_err(|error| self.fail(hsm, error, now)).ok()?;
        self.call.answered(hsm, now);
        self.abandon(hsm);
        Some(answered)
    }

    fn send(
        &mut self,
        hsm: usize,
        now: Instant,
        transmit: impl FnOnce(Arc<Link>, u64, &Request) -> Result<Pending, AttemptError>,
    ) -> AttemptOutcome {
        let client = self.client;
        // A retry must reach an HSM, because its first attempt may have taken effect.
        if !self.call.is_repeated()
            && self.request.ask.as_mut().is_some_and(|ask| client.destroyed.is_named_in(ask))
        {
            return Some((hsm, Err(AttemptError::Refused(Error::SessionKeyVoid))));
        }

        let Some(link) = client.link(hsm, now) else {
            // The HSM's connections broke or carry another login, so it needs maintenance first.
            self.call.failed(hsm, Failure::NotSent, false, now);
            return None;
        };
        self.sent = Some(Instant::now());
        self.request.seen = self.required.token(&client.seen, &link.watermark);
        let waits = !self.request.seen.is_empty() && client.hsms.are_several_ready();
        self.request.wait_ms = if waits { CATCH_UP_MS } else { 0 };
        self.request.repeated = self.call.is_repeated();
        if let Some(Ask::ContinueLogIn(request)) = &mut self.request.ask {
            request.ended = client.prove_ended_login(&link);
        }
        if self.request.ask.as_ref().map(ReplyVisibility::by) == Some(ReplyVisibility::Made) {
            client.log_in.last_creator.fetch_max(link.log_in_number(), Ordering::AcqRel);
        }

        match transmit(link, self.sequence, self.request) {
            Ok(pending) => {
                if let Some(free) = self.attempts.iter_mut().find(|attempt| attempt.is_none()) {
                    *free = Some(Attempt { hsm, pending, health_check: None });
                }
                None
            }
            Err(error) => Some((hsm, Err(error))),
        }
    }

    fn health_check(&mut self, hsm: usize) {
        let attempt = self.attempts.iter_mut().flatten().find(|attempt| attempt.hsm == hsm);
        if let Some(attempt) = attempt {
            // A check that cannot be sent counts as unanswered.
            attempt.health_check = self.client.send_health_check(attempt.pending.link()).ok();
        }
    }

    fn wait(&mut self, until: Instant, backoff: Duration) -> AttemptOutcome {
        let outcome = match self.attempts.iter().flatten().count() {
            0 => {
                self.client.pause(until, backoff);
                None
            }
            1 => self.attempts.iter_mut().flatten().find_map(|only| {
                let reply = only.pending.wait(until)?;
                Some((only.hsm, Arc::clone(only.pending.link()), reply))
            }),
            _ => self.wait_for_several(until, backoff),
        };
        if outcome.is_none() {
            self.read_health_checks();
            self.client.maintain_others(Instant::now());
        }
        outcome.map(|reply| self.decode(reply))
    }

    fn decode(&self, (hsm, link, reply): Reply) -> (usize, Result<Answered, AttemptError>) {
        let answer =
            reply.and_then(|reply| self.client.read(&link, reply, self.required.visibility()));
        (hsm, answer.map(|answer| Answered { answer, hsm, link }))
    }

    fn wait_for_several(&mut self, until: Instant, backoff: Duration) -> Option<Reply> {
        let mut pause = PAUSE;
        loop {
            for attempt in self.attempts.iter_mut().flatten() {
                if let Some(reply) = attempt.pending.take() {
                    return Some((attempt.hsm, Arc::clone(attempt.pending.link()), reply));
                }
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return None;
            }
            std::thread::park_timeout(pause.max(backoff).min(left));
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Reports to the core which HSMs were heard from.
    fn read_health_checks(&mut self) {
        for attempt in self.attempts.iter_mut().flatten() {
            self.call.heard(attempt.hsm, attempt.pending.link().heard());
            let Some(reply) = attempt.health_check.as_mut().and_then(Pending::take) else {
                continue;
            };
            attempt.health_check = None;
            let link = attempt.pending.link();
            let reported =
                reply.and_then(|reply| self.client.read_health_check(attempt.hsm, link, reply));
            if let (Ok(Some(refuses)), true) = (reported, self.kind != Kind::Read) {
                self.cause = Some(AttemptError::Refused(refuses));
            }
        }
    }

    fn fail(&mut self, hsm: usize, error: AttemptError, now: Instant) {
        self.forget(hsm);
        let failure = match &error {
            AttemptError::Refused(refused) => self.required.refused(*refused),
            _ => Failure::Broke,
        };
        self.call.failed(hsm, failure, self.client.is_logged_in(), now);
        self.cause = Some(error);
    }

    fn forget(&mut self, hsm: usize) {
        for attempt in &mut self.attempts {
            drop(attempt.take_if(|attempt| attempt.hsm == hsm));
        }
    }

    /// Abandons the other attempts. A login that succeeded on one of them would leave its connection authenticated
    /// without the client knowing, so those are closed.
    fn abandon(&mut self, answered: usize) {
        self.forget(answered);
        if self.is_login() {
            for attempt in self.attempts.iter().flatten() {
                attempt.pending.link().close();
            }
        }
    }

    /// Explains a timeout: by the last refusal while any HSM is ready, and otherwise by why each HSM is unreachable.
    fn timeout_cause(&self) -> String {
        let silent: Vec<usize> = self.attempts.iter().flatten().map(|it| it.hsm).collect();
        let describe_failures = self.client.describe_failures(&silent);
        match &self.cause {
            Some(it @ AttemptError::Refused(_)) if self.client.hsms.is_any_ready() => {
                it.to_string()
            }
            Some(cause) if describe_failures.is_empty() => cause.to_string(),
            None if describe_failures.is_empty() => "no HSM responds".to_owned(),
            _ => describe_failures,
        }
    }
}
