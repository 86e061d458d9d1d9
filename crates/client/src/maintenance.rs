//! Connection maintenance: connecting, logging in and health checks. There is no background thread, so ordinary calls advance it a step
//! at a time ([`Client::maintain`]); a call that has no connection drives it to completion ([`Client::connect`]).

use std::sync::{Arc, TryLockError};
use std::time::{Duration, Instant};

use casemate_protocol::{Error, Retry};

use crate::client::Client;
use crate::dial::{Dialed, Dialing};
use crate::endpoint::Endpoint;
use crate::error::AttemptError;
use crate::link::{Link, Pending};
use crate::login::Session;
use crate::resolver::Resolver;

/// How long an ordinary call stays with what it began for others: connecting and logging in take two to four round trips.
pub(crate) const BACKGROUND_BUDGET: Duration = Duration::from_millis(3);
/// How long one stays with an HSM that it needs, before it turns to the next.
const FOREGROUND_BUDGET: Duration = Duration::from_millis(20);
/// When somebody goes on with what was begun.
const SOON: Duration = Duration::from_millis(2);
/// How long an answer may take: longer than an election.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// How long an HSM that nobody asks may be silent before it is doubted.
const SILENCE: Duration = Duration::from_millis(250);
/// The silence of a connection that is younger is the HSM's own: another one would be as silent.
const YOUNG: Duration = Duration::from_secs(1);
/// How often an HSM is asked how it is.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(9);
/// The same of one that refuses changes.
const HEALTH_RECHECK_INTERVAL: Duration = Duration::from_millis(200);
/// When a new client asks that for the first time, and turns to further HSMs: many live for one call.
pub(crate) const WARM_UP: Duration = Duration::from_millis(500);
/// How long an address is left alone that leads to an HSM which is connected by another.
const SAME_HSM: Duration = Duration::from_secs(60);
/// How long the next HSM is left alone while the first one that was tried does not answer; ten times as long by a client that wants one.
const HURRY_AFTER: Duration = Duration::from_millis(100);
/// When somebody looks again at an HSM that the client has no need of.
const NO_NEED: Duration = Duration::from_secs(10);
/// Pauses of a thread while another one connects, or looks a name up.
const PAUSE: Duration = Duration::from_micros(200);
const LONGEST_PAUSE: Duration = Duration::from_millis(20);

/// A login or connection that takes longer than this is polled less and less often.
const BACKOFF_AFTER: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// Returns the shortest pause between two polls after waiting this long. Hundreds of processes that start together would otherwise
/// use up the cores that they, or an HSM on the same host, need to finish.
pub(crate) fn backoff(waited: Duration) -> Duration {
    (waited.saturating_sub(BACKOFF_AFTER) / 4).min(BACKOFF_MAX)
}

/// What is under way for an HSM, and what is remembered for the next time.
#[derive(Default)]
pub(crate) struct Maintenance {
    task: Task,
    /// Whether a task showed that the HSM is well, since it was last said.
    proven: bool,
    /// When the HSM said last how it is.
    looked: Option<Instant>,
    name: Resolver,
}

#[derive(Default)]
enum Task {
    #[default]
    None,
    /// With the time since when the connections that there are have been silent, if one is made for that.
    Dialing(Box<Dialing>, Option<Instant>),
    LogIn(Pending, Arc<Session>, Instant),
    HealthCheck(Pending, Instant),
}

/// How far a step came.
enum Progress {
    /// Something is done, and there may be more to do.
    Done,
    /// The HSM's answer is waited for.
    Waits,
    /// All is well.
    Healthy,
}

impl Task {
    fn wait(&self, time: Duration) {
        match self {
            // The HSM's name is looked up.
            Self::None => std::thread::sleep(PAUSE.min(time)),
            // poll(2) counts whole milliseconds: less than one would make the caller spin.
            Self::Dialing(dialing, _) => dialing.wait(time.max(Duration::from_millis(1))),
            Self::LogIn(pending, ..) | Self::HealthCheck(pending, _) => pending.rest(time),
        }
    }
}

impl Client {
    /// Sees to an HSM that is due, beside an ordinary call that uses another.
    pub(crate) fn maintain_others(&self, now: Instant) {
        if let Some(hsm) = self.due_for_maintenance(now) {
            self.maintain(hsm, BACKGROUND_BUDGET);
        }
    }

    /// Claims an HSM that needs a step of [`Self::maintain`]. It does no I/O.
    pub(crate) fn due_for_maintenance(&self, now: Instant) -> Option<usize> {
        if !self.hsms.is_any_ready() {
            self.recall(now);
            self.hsms.hurry(now);
        }
        let hsm = self.hsms.due(now)?;
        if self.config.every_hsm || self.hsms.is_ready(hsm) || !self.hsms.is_any_ready() {
            Some(hsm)
        } else {
            self.hsms.see_to(hsm, now + NO_NEED);
            None
        }
    }

    /// Waits until then, and sees to HSMs meanwhile.
    pub(crate) fn pause(&self, until: Instant, backoff: Duration) {
        loop {
            let now = Instant::now();
            if now >= until {
                return;
            }
            self.maintain_others(now);
            std::thread::sleep(LONGEST_PAUSE.max(backoff).min(until - now));
        }
    }

    /// Sees to an HSM, unless another thread does. What takes longer than `patience` the next one goes on with.
    pub(crate) fn maintain(&self, hsm: usize, patience: Duration) {
        let Some(endpoint) = self.endpoints.get(hsm) else { return };
        let mut maintenance = match endpoint.maintenance.try_lock() {
            Ok(maintenance) => maintenance,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return,
        };
        // Who goes on with what others began, beside its own work, takes one look.
        let begins = matches!(maintenance.task, Task::None);
        let stays = begins || patience > BACKGROUND_BUDGET;
        let until = Instant::now() + if stays { patience } else { Duration::ZERO };
        loop {
            let now = Instant::now();
            match self.step(hsm, endpoint, &mut maintenance, patience > BACKGROUND_BUDGET) {
                Ok(Progress::Done) => {}
                Ok(Progress::Healthy) => return,
                Ok(Progress::Waits) if now < until => maintenance.task.wait(until - now),
                Ok(Progress::Waits) => return self.hsms.see_to(hsm, now + SOON),
                Err(failure) => return self.fails(hsm, endpoint, &mut maintenance, failure),
            }
        }
    }

    fn fails(
        &self,
        hsm: usize,
        endpoint: &Endpoint,
        maintenance: &mut Maintenance,
        failure: AttemptError,
    ) {
        let now = Instant::now();
        let usable = endpoint.lacks(self.log_in_number(), now).link.is_some();
        if usable && self.hsms.is_ready(hsm) {
            // It was one connection more, or a log-in to be renewed that still holds.
            tracing::debug!(cause = %failure, "an additional connection to an HSM failed");
            endpoint.is_content(now);
            return self.hsms.see_to(hsm, now + WARM_UP);
        }
        if self.config.every_hsm {
            // Membership often changes during an outage, so it is read again after reconnecting.
            maintenance.looked = None;
        }
        maintenance.name.misled();
        self.hsms.failed(hsm, now);
        endpoint.fails(failure, self.hsms.is_any_ready());
    }

    fn step(
        &self,
        hsm: usize,
        endpoint: &Endpoint,
        maintenance: &mut Maintenance,
        closely: bool,
    ) -> Result<Progress, AttemptError> {
        let now = Instant::now();
        match std::mem::take(&mut maintenance.task) {
            Task::None => return self.begin(hsm, endpoint, maintenance, closely),
            Task::Dialing(dialing, silent) => match dialing.step(&self.config)? {
                Dialed::NotYet(dialing) => {
                    maintenance.task = Task::Dialing(dialing, silent);
                    return Ok(Progress::Waits);
                }
                Dialed::Link(link) if self.is_connected_elsewhere(hsm, &link) => {
                    self.hsms.see_to(hsm, now + SAME_HSM);
                    return Ok(Progress::Healthy);
                }
                Dialed::Link(link) => {
                    self.require_same_cluster(&link)?;
                    self.hsms.has_workers(hsm, link.hello().connections);
                    maintenance.name.led_to(link.peer());
                    if let Some(silent) = silent {
                        endpoint.end_silent(silent);
                    }
                    endpoint.add(link);
                    // One that hangs may still take connections.
                    if self.hsms.is_doubted(hsm) {
                        return Ok(Progress::Done);
                    }
                }
            },
            Task::LogIn(mut pending, session, asked) => match pending.take() {
                None if asked.elapsed() > TIMEOUT => return Err(gives_up(&pending)),
                None if self.may_be_lost(pending.link(), asked) => {
                    return self.dial(endpoint, maintenance, closely, Some(asked));
                }
                None => {
                    maintenance.task = Task::LogIn(pending, session, asked);
                    return Ok(Progress::Waits);
                }
                Some(reply) => self.take_up(pending.link(), &session, reply?)?,
            },
            Task::HealthCheck(mut pending, asked) => match pending.take() {
                None if asked.elapsed() > TIMEOUT => {
                    endpoint.drop_links();
                    return Err(gives_up(&pending));
                }
                None => {
                    if asked.elapsed() > SILENCE {
                        self.hsms.doubt(hsm, now);
                    }
                    if self.may_be_lost(pending.link(), asked) {
                        return self.dial(endpoint, maintenance, closely, Some(asked));
                    }
                    maintenance.task = Task::HealthCheck(pending, asked);
                    return Ok(Progress::Waits);
                }
                Some(reply) => {
                    maintenance.looked = Some(now);
                    let _refuses = self.read_health_check(hsm, pending.link(), reply?)?;
                }
            },
        }
        maintenance.proven = true;
        Ok(Progress::Done)
    }

    /// Begins what is needed next, if anything is.
    fn begin(
        &self,
        hsm: usize,
        endpoint: &Endpoint,
        maintenance: &mut Maintenance,
        closely: bool,
    ) -> Result<Progress, AttemptError> {
        let now = Instant::now();
        let session = self.log_in.session();
        let log_in = session.as_ref().map_or(0, |session| session.number);
        let lacks = endpoint.lacks(log_in, now);
        let proven = std::mem::take(&mut maintenance.proven);
        let is_ready = self.hsms.is_ready(hsm);
        if lacks.link.is_some() && !is_ready && proven {
            endpoint.mark_healthy();
            self.hsms.came(hsm, now);
            if maintenance.looked.is_none() {
                self.hsms.see_to(hsm, now + WARM_UP);
            }
            return Ok(Progress::Healthy);
        }
        let content = lacks.link.is_some() && lacks.content;
        if let (Some(link), Some(session), false) = (&lacks.log_in, session, content) {
            let pending = self.ask_by_ticket(link, &session)?;
            maintenance.task = Task::LogIn(pending, session, now);
            return Ok(Progress::Waits);
        }
        let busy = self.hsms.waiting(hsm) as usize > lacks.links;
        if lacks.links == 0 || (busy && lacks.links < lacks.wanted && !content) {
            return self.dial(endpoint, maintenance, closely, None);
        }
        let refuses = self.hsms.is_refusing(hsm);
        let every = if refuses { HEALTH_RECHECK_INTERVAL } else { HEALTH_CHECK_INTERVAL };
        let looked = maintenance.looked.map_or(!self.config.every_hsm, |at| now < at + every);
        if is_ready && looked {
            self.hsms.see_to(hsm, now + every);
            return Ok(Progress::Healthy);
        }
        let Some(link) = lacks.link else { return Ok(Progress::Done) };
        maintenance.task = Task::HealthCheck(self.look(&link)?, now);
        Ok(Progress::Waits)
    }

    fn dial(
        &self,
        endpoint: &Endpoint,
        maintenance: &mut Maintenance,
        closely: bool,
        silent: Option<Instant>,
    ) -> Result<Progress, AttemptError> {
        let Some(address) = endpoint.address() else { return Ok(Progress::Healthy) };
        // One that is silent was met where its name led.
        let closely = closely && silent.is_none();
        let Some(to) = maintenance.name.resolve(&address, closely)? else {
            return Ok(Progress::Waits);
        };
        maintenance.task = Task::Dialing(
            Dialing::begin(&self.config, &address, to, self.sockets.clone())?,
            silent,
        );
        Ok(Progress::Waits)
    }

    /// Whether what is asked on a connection may go nowhere, as when a firewall has forgotten it; a new one shows that. As long as another
    /// HSM can be asked there is time to wait.
    fn may_be_lost(&self, link: &Link, asked: Instant) -> bool {
        asked.elapsed() > SILENCE
            && link.heard() < asked
            && asked > link.opened() + YOUNG
            && !self.hsms.is_any_ready()
    }

    /// Connects to HSMs until one can be asked, or until then.
    ///
    /// # Errors
    /// Why none ever will.
    pub(crate) fn connect(&self, until: Instant) -> Result<(), AttemptError> {
        let begun = Instant::now();
        let (mut hurried, mut pause) = (begun, PAUSE);
        let patience = if self.config.every_hsm { HURRY_AFTER } else { HURRY_AFTER * 10 };
        self.recall(hurried);
        while !self.hsms.is_any_ready() {
            let now = Instant::now();
            if self.log_in.is_void() {
                return Err(AttemptError::Refused(Error::ClusterRestored));
            }
            if now >= until {
                return Ok(());
            }
            if now >= hurried + patience {
                self.hsms.hurry(now);
                hurried = now;
            }
            if let Some(hsm) = self.hsms.due(now) {
                // A client that is logged in is failing over, and must notice the first HSM that returns.
                let backoff =
                    if self.is_logged_in() { Duration::ZERO } else { backoff(now - begun) };
                self.maintain(hsm, FOREGROUND_BUDGET.max(backoff).min(until - now));
                self.despair(begun, until)?;
                continue;
            }
            std::thread::sleep(pause.min(until - now));
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
        Ok(())
    }

    /// When every HSM was tried in vain: says so once, logs in by password if that is what they want, and fails if none will ever serve
    /// this client, or none runs for too long.
    fn despair(&self, begun: Instant, until: Instant) -> Result<(), AttemptError> {
        let mut failures = Vec::new();
        for endpoint in self.endpoints.iter().filter(|endpoint| endpoint.address().is_some()) {
            let Some(failure) = endpoint.failure() else { return Ok(()) };
            failures.push(failure);
        }
        if self.hsms.is_any_ready() {
            return Ok(());
        }
        let restored =
            |it: &AttemptError| matches!(it, AttemptError::Refused(Error::ClusterRestored));
        if self.log_in.becomes_void(failures.iter().all(restored)) {
            tracing::warn!(
                "the cluster was restored from a backup: log in again and check for lost writes"
            );
            return Err(AttemptError::Refused(Error::ClusterRestored));
        }
        if failures.iter().any(|it| matches!(it, AttemptError::Refused(Error::TicketInvalid))) {
            return self.log_in_again(until);
        }
        if let Some(failure) = self.worst_failure() {
            self.report_outage("no HSM can be reached", &failure);
            if failures.iter().all(is_final) {
                return Err(failure);
            }
        }
        let refuses = |it: &AttemptError| matches!(it, AttemptError::Refuses { .. });
        if failures.iter().all(refuses) && begun.elapsed() >= self.config.start_patience {
            return Err(AttemptError::AllRefuse { cause: self.absences(&[]) });
        }
        Ok(())
    }

    /// Returns of each HSM that cannot be asked why, as far as is known; `silent` are those that have not answered.
    pub(crate) fn absences(&self, silent: &[usize]) -> String {
        let nobody = !self.hsms.is_any_ready();
        let hsms = self.endpoints.iter().enumerate();
        let absences = hsms.filter_map(|(hsm, it)| it.absence(silent.contains(&hsm), nobody));
        absences.collect::<Vec<_>>().join("; ")
    }

    /// Returns why no HSM can be asked: what somebody must mend comes before what passes.
    fn worst_failure(&self) -> Option<AttemptError> {
        let failures = self.endpoints.iter().filter_map(Endpoint::failure);
        failures.max_by_key(|failure| match failure {
            failure if is_final(failure) => 2,
            AttemptError::Refused(_) => 1,
            _ => 0,
        })
    }
}

/// An HSM that says nothing for so long: what is sent to it goes nowhere, and a new connection shows when it is back.
fn gives_up(pending: &Pending) -> AttemptError {
    pending.link().break_off();
    AttemptError::Late { address: pending.link().address().to_owned() }
}

/// Whether waiting would not help.
pub(crate) const fn is_final(failure: &AttemptError) -> bool {
    match failure {
        AttemptError::Untrusted { .. } => true,
        AttemptError::Refused(error) => matches!(error.retry(), Retry::Never),
        AttemptError::Unreachable { .. }
        | AttemptError::Refuses { .. }
        | AttemptError::AllRefuse { .. }
        | AttemptError::Late { .. }
        | AttemptError::InvalidReply { .. }
        | AttemptError::WriteWindowFull => false,
    }
}
