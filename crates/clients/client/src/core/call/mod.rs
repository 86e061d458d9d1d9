//! The state machine of one call, through all its attempts.
//!
//! Nearly every reply arrives within milliseconds. After 100 ms of silence the HSM gets a health check, and if that is
//! unanswered for another 150 ms, a second HSM gets the request. An HSM that is busy with a long request, such as an
//! RSA key pair or a password hash, still answers health checks and keeps the request. See
//! `docs/decisions/0003-silent-hsms.md` for the alternatives.

use std::time::{Duration, Instant};

use casemate_protocol::{Error, Retry};

use super::hsms::Hsms;
use super::set::bit;

/// The silence before a health check. It doubles whenever the HSM is heard from.
const HEALTH_CHECK_AFTER: Duration = Duration::from_millis(100);
const HEALTH_CHECK_AFTER_MAX: Duration = Duration::from_millis(500);
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_millis(150);
/// How often a waiting call checks whether another HSM became ready.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The most concurrent attempts of one call.
pub(crate) const ATTEMPTS_MAX: usize = 3;
/// The backoff after every HSM has failed. It doubles.
const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(250);
/// How long a lagging HSM is avoided.
const LAG_PENALTY: Duration = Duration::from_millis(250);

/// The kind of a request, which decides its routing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A request that any HSM can answer alone.
    Read,
    /// A write, which needs a majority. Its id makes it safe to retry.
    Change,
    /// A write that takes much CPU first, such as generating a key pair. It goes to the least loaded HSM instead of the
    /// leader.
    Generation,
}

/// The driver's next action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Send the request to this HSM. All attempts use the same request id.
    Ask(usize),
    /// Send this HSM a health check ([`casemate_protocol::messages::Ask::Members`]) without waiting for the reply.
    Look(usize),
    /// Wait for a reply until this time. If none came, maintain an HSM that is [due](Hsms::due), which may become an
    /// alternative.
    Wait(Instant),
    /// No HSM is ready: maintain those that are [due](Hsms::due) until one is, or until this time.
    Connect(Instant),
    /// Restore the login, by ticket or password.
    LogIn,
    /// The last failure is final.
    GiveUp,
    /// The deadline has passed.
    TooLate,
}

/// Why an attempt ended without an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The connection broke.
    Broke,
    /// No usable connection existed, so nothing was sent.
    NotSent,
    /// The HSM refused.
    Refused(Error),
    /// The HSM refused, but may lack writes that the client has seen. The request is sent again with the full index
    /// token.
    Outdated,
}

impl Failure {
    /// Whether the attempt is certain never to take effect.
    fn is_without_effect(self) -> bool {
        match self {
            Self::NotSent => true,
            Self::Refused(error) => error.retry() == Retry::AfterLogIn,
            Self::Broke | Self::Outdated => false,
        }
    }
}

/// An attempt in flight.
struct Attempt {
    hsm: usize,
    sent: Instant,
    /// When the HSM was last heard from.
    heard: Instant,
    /// How long the HSM may be silent before a health check.
    silence_max: Duration,
    /// When the outstanding health check was sent.
    checked: Option<Instant>,
    silent: bool,
    /// Whether this attempt told the HSM that it is a retry.
    repeated: bool,
}

enum Liveness {
    AliveUntil(Instant),
    NeedsCheck,
    Silent,
}

impl Attempt {
    const fn new(hsm: usize, repeated: bool, now: Instant) -> Self {
        Self {
            hsm,
            sent: now,
            heard: now,
            silence_max: HEALTH_CHECK_AFTER,
            checked: None,
            silent: false,
            repeated,
        }
    }

    fn heard(&mut self, at: Instant) {
        if at > self.heard {
            let silence_max = self.silence_max.saturating_mul(2).min(HEALTH_CHECK_AFTER_MAX);
            *self = Self { heard: at, silence_max, checked: None, silent: false, ..*self };
        }
    }

    fn liveness(&mut self, hsms: &Hsms, now: Instant) -> Liveness {
        if self.silent {
            return Liveness::Silent;
        }
        let until =
            self.checked.map_or(self.heard + self.silence_max, |at| at + HEALTH_CHECK_TIMEOUT);
        if now < until {
            return Liveness::AliveUntil(until);
        }
        if self.checked.is_none() {
            self.checked = Some(now);
            return Liveness::NeedsCheck;
        }
        self.silent = true;
        hsms.mark_suspect(self.hsm, now);
        Liveness::Silent
    }
}

/// One call, from its first attempt to its answer or final failure.
pub struct Call<'a> {
    hsms: &'a Hsms,
    kind: Kind,
    deadline: Instant,
    /// The preferred HSM.
    last: Option<usize>,
    /// Whether it is a read that uses a key. Those take turns among the near HSMs, and show which those are.
    uses_key: bool,
    attempts: [Option<Attempt>; ATTEMPTS_MAX],
    /// Attempts that took effect, or still may.
    sent: u32,
    /// Bit set of the HSMs that failed in this round. The others are tried first.
    refused: u32,
    failures: u32,
    /// The pause before the next round.
    pause: Option<Duration>,
    not_before: Option<Instant>,
    logged_in_again: bool,
    forced: Option<Next>,
}

impl<'a> Call<'a> {
    /// Starts a call. Pass the thread's previous HSM as `last`, unless [`Hsms::arrivals`] has changed since.
    #[must_use]
    pub const fn new(hsms: &'a Hsms, kind: Kind, last: Option<usize>, deadline: Instant) -> Self {
        Self {
            hsms,
            kind,
            deadline,
            last,
            uses_key: false,
            attempts: [const { None }; ATTEMPTS_MAX],
            sent: 0,
            refused: 0,
            failures: 0,
            pause: None,
            not_before: None,
            logged_in_again: false,
            forced: None,
        }
    }

    /// Starts a call that uses a key, at the HSM [in turn](Hsms::in_turn).
    #[must_use]
    pub fn using_key(hsms: &'a Hsms, kind: Kind, now: Instant, deadline: Instant) -> Self {
        let mut call = Self::new(hsms, kind, hsms.in_turn(now), deadline);
        call.uses_key = kind == Kind::Read;
        call
    }

    /// Returns the next action.
    pub fn next(&mut self, now: Instant) -> Next {
        match self.forced {
            Some(Next::LogIn) => {
                self.forced = None;
                Next::LogIn
            }
            Some(end) => end,
            None if now >= self.deadline => Next::TooLate,
            None => self.advance(now),
        }
    }

    fn advance(&mut self, now: Instant) -> Next {
        let (mut until, mut may_succeed) = (self.deadline, false);
        for attempt in self.attempts.iter_mut().flatten() {
            match attempt.liveness(self.hsms, now) {
                Liveness::NeedsCheck => return Next::Look(attempt.hsm),
                Liveness::Silent => {}
                Liveness::AliveUntil(at) => {
                    until = until.min(at);
                    may_succeed |= self.kind == Kind::Read || !self.hsms.is_refusing(attempt.hsm);
                }
            }
        }
        match self.not_before {
            _ if may_succeed => Next::Wait(until),
            Some(at) if now < at => Next::Wait(until.min(at)),
            _ => self.try_another_hsm(until, now),
        }
    }

    fn try_another_hsm(&mut self, until: Instant, now: Instant) -> Next {
        self.not_before = None;
        let busy = self.attempts.iter().flatten().fold(0, |bits, attempt| bits | bit(attempt.hsm));
        let excluded = busy | self.refused;
        let leader = if self.kind == Kind::Change { self.hsms.leader(excluded) } else { None };
        let mut chosen = if self.uses_key {
            self.hsms.choose_near(self.last, excluded, now)
        } else if self.kind == Kind::Read {
            self.hsms.choose_for_read(self.last, excluded, now)
        } else {
            leader.or_else(|| self.hsms.choose(self.last, excluded, true, now))
        };
        if chosen.is_none() && busy == 0 {
            // All refuse writes, as during an election. The chosen HSM holds the write until there is a leader.
            chosen = self.hsms.choose(self.last, excluded, false, now);
        }
        let free = self.attempts.iter_mut().find(|attempt| attempt.is_none());
        if let (Some(hsm), Some(free)) = (chosen, free) {
            *free = Some(Attempt::new(hsm, self.sent > 0, now));
            self.sent = self.sent.saturating_add(1);
            self.hsms.request_started(hsm);
            return Next::Ask(hsm);
        }
        if busy != 0 {
            return Next::Wait(until.min(now + READY_POLL_INTERVAL));
        }
        if self.refused == 0 {
            return Next::Connect(until);
        }
        self.refused = 0;
        // Even if the HSMs asked for a pause beyond the deadline, they get one more attempt.
        let half = (self.deadline - now) / 2;
        let pause = self.pause.take().unwrap_or_default().min(half.max(BACKOFF_MIN));
        self.not_before = Some(now + pause);
        Next::Wait(now + pause)
    }

    /// Whether an earlier attempt may still take effect. The [request](casemate_protocol::messages::Request) must then
    /// be marked as a retry.
    #[must_use]
    pub fn is_repeated(&self) -> bool {
        self.kind != Kind::Read && self.sent > 1
    }

    /// Records that bytes arrived from an HSM, for this call or another.
    pub fn heard(&mut self, hsm: usize, at: Instant) {
        if let Some(attempt) = self.attempts.iter_mut().flatten().find(|attempt| attempt.hsm == hsm)
        {
            attempt.heard(at);
        }
    }

    /// Records a failed attempt. `logged_in` says whether the client has a login to restore.
    pub fn failed(&mut self, hsm: usize, failure: Failure, logged_in: bool, now: Instant) {
        // A refusal by an HSM that was not told of the other attempts is not in the log, so one of them may still
        // commit. It is not final.
        let is_provisional = self.is_repeated() && !self.is_marked_as_retry(hsm);
        self.end(hsm);
        if failure.is_without_effect() {
            self.sent = self.sent.saturating_sub(1);
        }
        self.failures = self.failures.saturating_add(1);
        let pause = match failure {
            Failure::Outdated => return,
            Failure::Broke | Failure::NotSent => {
                self.hsms.mark_suspect(hsm, now);
                self.backoff()
            }
            Failure::Refused(error) => match error.retry() {
                Retry::AfterLogIn if logged_in && !self.logged_in_again => {
                    self.logged_in_again = true;
                    self.forced = Some(Next::LogIn);
                    return;
                }
                Retry::Never if is_provisional => return,
                Retry::Never | Retry::AfterLogIn => {
                    self.forced = Some(Next::GiveUp);
                    return;
                }
                Retry::SameId => return,
                Retry::Elsewhere => self.backoff(),
                Retry::AfterMs(ms) => Duration::from_millis(ms),
            },
        };
        if let Failure::Refused(error) = failure {
            self.share_refusal(hsm, error, now);
        }
        self.refused |= bit(hsm);
        self.pause = Some(self.pause.map_or(pause, |before| before.min(pause)));
    }

    /// Whether the attempt at this HSM was marked as a retry.
    fn is_marked_as_retry(&self, hsm: usize) -> bool {
        self.attempts.iter().flatten().any(|attempt| attempt.hsm == hsm && attempt.repeated)
    }

    /// Shares what a refusal reveals about the HSM with the other calls.
    fn share_refusal(&self, hsm: usize, error: Error, now: Instant) {
        match error {
            Error::ShuttingDown | Error::HsmRemoved | Error::SelfTestFailed => {
                self.hsms.mark_suspect(hsm, now);
            }
            Error::IndexAhead(_) => self.hsms.mark_suspect(hsm, now + LAG_PENALTY),
            Error::NoMajority(_)
            | Error::WritesRefusedDiskFull(_)
            | Error::WritesRefusedDiskFailed => self.hsms.set_refusing_writes(hsm, true, now),
            _ => {}
        }
    }

    /// Records the answer that ends the call.
    pub fn answered(&mut self, hsm: usize, now: Instant) {
        let attempt = self.attempts.iter().flatten().find(|attempt| attempt.hsm == hsm);
        if let Some(attempt) = attempt.filter(|_| self.kind == Kind::Read) {
            let latency = now.saturating_duration_since(attempt.sent);
            self.hsms.record_latency(latency, now);
            if self.uses_key {
                self.hsms.record_key_use(hsm, latency, now);
            }
        }
        self.end(hsm);
        self.hsms.answered(hsm);
        if !self.hsms.is_ready(hsm) {
            self.hsms.mark_ready(hsm, now);
        }
        if self.kind != Kind::Read {
            self.hsms.set_refusing_writes(hsm, false, now);
        }
    }

    fn end(&mut self, hsm: usize) {
        for attempt in &mut self.attempts {
            if attempt.take_if(|attempt| attempt.hsm == hsm).is_some() {
                self.hsms.request_ended(hsm);
            }
        }
    }

    /// No pause after the first failure, then exponential backoff.
    fn backoff(&self) -> Duration {
        match self.failures.checked_sub(2) {
            None => Duration::ZERO,
            Some(before) => BACKOFF_MIN.saturating_mul(1 << before.min(8)).min(BACKOFF_MAX),
        }
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        for attempt in self.attempts.iter().flatten() {
            self.hsms.request_ended(attempt.hsm);
        }
    }
}

#[cfg(test)]
mod tests;
