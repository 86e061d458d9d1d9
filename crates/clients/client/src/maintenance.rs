//! Connection maintenance: connecting, logging in and health checks. There is no background thread, so ordinary calls advance it a step
//! at a time ([`Client::maintain`]); a call that has no connection drives it to completion ([`Client::connect`]).

use std::sync::TryLockError;
use std::time::{Duration, Instant};

use casemate_protocol::{Error, Retry};

use crate::client::Client;
use crate::dial::{Dialed, Dialing};
use crate::endpoint::Endpoint;
use crate::error::AttemptError;
use crate::link::{Link, Pending};
use crate::task::{Maintenance, Task, WARM_UP};

/// How long a call spends on maintenance that it starts for another HSM. Connecting and logging in take two to four
/// round trips.
pub(crate) const BACKGROUND_BUDGET: Duration = Duration::from_millis(3);
/// How long a call without a connection waits for one HSM before it turns to the next.
const FOREGROUND_BUDGET: Duration = Duration::from_millis(20);
/// The delay before unfinished maintenance continues.
const RESUME_DELAY: Duration = Duration::from_millis(2);
/// The timeout of a login by ticket or a health check. It is longer than an election.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a health check may go unanswered before the HSM is suspect.
const SUSPECT_AFTER: Duration = Duration::from_millis(250);
/// A connection this new has not been dropped by a firewall, so replacing it would not end the silence.
const NEW_CONNECTION_AGE: Duration = Duration::from_secs(1);
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(9);
/// The interval for an HSM that refuses writes.
const HEALTH_RECHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The retry interval of an address whose HSM is connected through another address.
const DUPLICATE_RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How long the first HSM may take before the next one is tried too. A client that uses one HSM waits ten times as
/// long.
const PROBE_NEXT_AFTER: Duration = Duration::from_millis(100);
/// The recheck interval of an HSM that a single-HSM client is not using.
const UNUSED_RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The polling interval while another thread connects or a name is resolved.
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

/// The result of a maintenance step.
enum Progress {
    /// A task finished, and another may follow.
    Done,
    /// A task waits for the HSM.
    Waiting,
    /// Nothing is left to do.
    Healthy,
}

impl Task {
    fn wait(&self, time: Duration) {
        match self {
            // The HSM's name is being resolved.
            Self::None => std::thread::sleep(PAUSE.min(time)),
            // poll(2) counts whole milliseconds: less than one would make the caller spin.
            Self::Dialing(dialing, _) => dialing.wait(time.max(Duration::from_millis(1))),
            Self::LogIn(pending, ..) | Self::HealthCheck(pending, _) => pending.wait_readable(time),
        }
    }
}

impl Client {
    /// Advances the maintenance of an HSM that is due, during a call that uses another.
    pub(crate) fn maintain_others(&self, now: Instant) {
        if let Some(hsm) = self.due_for_maintenance(now) {
            self.maintain(hsm, BACKGROUND_BUDGET);
        }
    }

    /// Claims an HSM that needs a step of [`Self::maintain`]. It does no I/O.
    pub(crate) fn due_for_maintenance(&self, now: Instant) -> Option<usize> {
        if !self.hsms.is_any_ready() {
            self.retry_configured(now);
            self.hsms.probe_next(now);
        } else if self.is_suspended(now) {
            return None;
        }
        let hsm = self.hsms.due(now)?;
        if self.config.every_hsm || self.hsms.is_ready(hsm) || !self.hsms.is_any_ready() {
            Some(hsm)
        } else {
            self.hsms.schedule_health_check(hsm, now + UNUSED_RECHECK_INTERVAL);
            None
        }
    }

    /// Sleeps until `until`, and maintains HSMs meanwhile.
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

    /// Maintains an HSM, unless another thread is doing so. What exceeds `budget` is left for a later call.
    pub(crate) fn maintain(&self, hsm: usize, budget: Duration) {
        let Some(endpoint) = self.endpoints.get(hsm) else { return };
        let mut maintenance = match endpoint.maintenance.try_lock() {
            Ok(maintenance) => maintenance,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return,
        };
        // A call that has its own work only polls a task that another call started.
        let begins = matches!(maintenance.task, Task::None);
        if begins {
            maintenance.begun = Some((Instant::now(), self.log_in_number()));
        }
        let stays = begins || budget > BACKGROUND_BUDGET;
        let until = Instant::now() + if stays { budget } else { Duration::ZERO };
        loop {
            let now = Instant::now();
            match self.step(hsm, endpoint, &mut maintenance, budget > BACKGROUND_BUDGET) {
                Ok(Progress::Done) => {}
                Ok(Progress::Healthy) => return,
                Ok(Progress::Waiting) if now < until => maintenance.task.wait(until - now),
                Ok(Progress::Waiting) => {
                    return self.hsms.schedule_health_check(hsm, now + RESUME_DELAY);
                }
                Err(failure) => {
                    return self.record_failure(hsm, endpoint, &mut maintenance, failure);
                }
            }
        }
    }

    fn record_failure(
        &self,
        hsm: usize,
        endpoint: &Endpoint,
        maintenance: &mut Maintenance,
        failure: AttemptError,
    ) {
        let now = Instant::now();
        let usable = endpoint.summary(self.log_in_number(), now).link.is_some();
        if usable && self.hsms.is_ready(hsm) {
            // Only an additional connection failed, or the renewal of a login that is still valid.
            tracing::debug!(cause = %failure, "an additional connection to an HSM failed");
            endpoint.mark_saturated(now);
            return self.hsms.schedule_health_check(hsm, now + WARM_UP);
        }
        if self.config.every_hsm {
            // Membership often changes during an outage, so it is read again after reconnecting.
            maintenance.checked = None;
        }
        maintenance.name.mark_failed();
        self.hsms.failed(hsm, now);

        // A logout ends the tasks that are under way, which says nothing about the HSM.
        let was_interrupted = maintenance.begun.is_some_and(|(time, log_in)| {
            log_in != self.log_in_number() || endpoint.was_dropped_since(time)
        });
        endpoint.record_failure(failure, self.hsms.is_any_ready() && !was_interrupted);
    }

    fn step(
        &self,
        hsm: usize,
        endpoint: &Endpoint,
        maintenance: &mut Maintenance,
        urgent: bool,
    ) -> Result<Progress, AttemptError> {
        let now = Instant::now();
        match std::mem::take(&mut maintenance.task) {
            Task::None => return self.begin(hsm, endpoint, maintenance, urgent),
            Task::Dialing(dialing, silent) => match dialing.step(&self.config)? {
                Dialed::NotYet(dialing) => {
                    maintenance.task = Task::Dialing(dialing, silent);
                    return Ok(Progress::Waiting);
                }
                Dialed::Link(link) if self.is_connected_elsewhere(hsm, &link) => {
                    self.hsms.schedule_health_check(hsm, now + DUPLICATE_RECHECK_INTERVAL);
                    return Ok(Progress::Healthy);
                }
                Dialed::Link(link) => {
                    self.require_same_cluster(&link)?;
                    self.hsms.set_workers(hsm, link.hello().connections);
                    maintenance.name.mark_reached(link.peer());
                    if let Some(silent) = silent {
                        endpoint.close_silent(silent);
                    }
                    endpoint.add(link);
                    // A hung HSM may still accept connections.
                    if self.hsms.is_suspect(hsm) {
                        return Ok(Progress::Done);
                    }
                }
            },
            Task::LogIn(mut pending, session, asked) => match pending.take() {
                None if asked.elapsed() > TIMEOUT => return Err(time_out(&pending)),
                None if self.may_be_lost(pending.link(), asked) => {
                    return self.dial(endpoint, maintenance, urgent, Some(asked));
                }
                None => {
                    maintenance.task = Task::LogIn(pending, session, asked);
                    return Ok(Progress::Waiting);
                }
                Some(reply) => self.finish_ticket_login(pending.link(), &session, reply?)?,
            },
            Task::HealthCheck(mut pending, asked) => match pending.take() {
                None if asked.elapsed() > TIMEOUT => {
                    endpoint.drop_links();
                    return Err(time_out(&pending));
                }
                None => {
                    if asked.elapsed() > SUSPECT_AFTER {
                        self.hsms.mark_suspect(hsm, now);
                    }
                    if self.may_be_lost(pending.link(), asked) {
                        return self.dial(endpoint, maintenance, urgent, Some(asked));
                    }
                    maintenance.task = Task::HealthCheck(pending, asked);
                    return Ok(Progress::Waiting);
                }
                Some(reply) => {
                    maintenance.checked = Some(now);
                    let _refuses = self.read_health_check(hsm, pending.link(), reply?)?;
                }
            },
        }
        maintenance.succeeded = true;
        Ok(Progress::Done)
    }

    /// Starts the next task, if one is needed.
    fn begin(
        &self,
        hsm: usize,
        endpoint: &Endpoint,
        maintenance: &mut Maintenance,
        urgent: bool,
    ) -> Result<Progress, AttemptError> {
        let now = Instant::now();
        let session = self.log_in.session();
        let log_in = session.as_ref().map_or(0, |session| session.number);
        let summary = endpoint.summary(log_in, now);
        let succeeded = std::mem::take(&mut maintenance.succeeded);
        let is_ready = self.hsms.is_ready(hsm);
        if summary.link.is_some() && !is_ready && succeeded {
            endpoint.mark_healthy();
            self.hsms.mark_ready(hsm, now);
            if maintenance.checked.is_none() {
                self.hsms.schedule_health_check(hsm, now + WARM_UP);
            }
            return Ok(Progress::Healthy);
        }
        let saturated = summary.link.is_some() && summary.saturated;
        if let (Some(link), Some(session), false) = (&summary.log_in, session, saturated) {
            let pending = self.present_ticket(link, &session)?;
            maintenance.task = Task::LogIn(pending, session, now);
            return Ok(Progress::Waiting);
        }
        let busy = self.hsms.waiting(hsm) as usize > summary.links;
        if summary.links == 0 || (busy && summary.links < summary.wanted && !saturated) {
            return self.dial(endpoint, maintenance, urgent, None);
        }
        let refuses = self.hsms.is_refusing(hsm);
        let every = if refuses { HEALTH_RECHECK_INTERVAL } else { HEALTH_CHECK_INTERVAL };
        let checked = maintenance.checked.map_or(!self.config.every_hsm, |at| now < at + every);
        if is_ready && checked {
            self.hsms.schedule_health_check(hsm, now + every);
            return Ok(Progress::Healthy);
        }
        let Some(link) = summary.link else { return Ok(Progress::Done) };
        maintenance.task = Task::HealthCheck(self.send_health_check(&link)?, now);
        Ok(Progress::Waiting)
    }

    fn dial(
        &self,
        endpoint: &Endpoint,
        maintenance: &mut Maintenance,
        urgent: bool,
        silent: Option<Instant>,
    ) -> Result<Progress, AttemptError> {
        let Some(address) = endpoint.address() else { return Ok(Progress::Healthy) };
        // A silent HSM was reached at its cached address, so there is no need to wait for DNS.
        let urgent = urgent && silent.is_none();
        let Some(to) = maintenance.name.resolve(&address, urgent)? else {
            return Ok(Progress::Waiting);
        };
        let to = match self.address_map.as_deref() {
            Some(map) => to.into_iter().filter_map(map).collect(),
            None => to,
        };
        maintenance.task = Task::Dialing(
            Dialing::begin(&self.config, &address, to, self.sockets.clone())?,
            silent,
        );
        Ok(Progress::Waiting)
    }

    /// Whether a connection may be a black hole, as after a firewall dropped its state. A new connection tests that,
    /// but only when no other HSM is ready.
    fn may_be_lost(&self, link: &Link, asked: Instant) -> bool {
        asked.elapsed() > SUSPECT_AFTER
            && link.heard() < asked
            && asked > link.opened() + NEW_CONNECTION_AGE
            && !self.hsms.is_any_ready()
    }

    /// Connects to HSMs until one is ready, or until `until`.
    ///
    /// # Errors
    /// A failure that waiting cannot fix.
    pub(crate) fn connect(&self, until: Instant) -> Result<(), AttemptError> {
        let begun = Instant::now();
        let (mut probed, mut pause) = (begun, PAUSE);
        let budget = if self.config.every_hsm { PROBE_NEXT_AFTER } else { PROBE_NEXT_AFTER * 10 };
        self.retry_configured(probed);
        while !self.hsms.is_any_ready() {
            let now = Instant::now();
            if self.log_in.is_invalidated() {
                return Err(AttemptError::Refused(Error::ClusterRestored));
            }
            if now >= until {
                return Ok(());
            }
            if now >= probed + budget {
                self.hsms.probe_next(now);
                probed = now;
            }
            if let Some(hsm) = self.hsms.due(now) {
                // A client that is logged in is failing over, and must notice the first HSM that returns.
                let backoff =
                    if self.is_logged_in() { Duration::ZERO } else { backoff(now - begun) };
                self.maintain(hsm, FOREGROUND_BUDGET.max(backoff).min(until - now));
                self.handle_outage(begun, until)?;
                continue;
            }
            std::thread::sleep(pause.min(until - now));
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
        Ok(())
    }

    /// Once every HSM has failed: logs the outage, falls back to the password if the ticket expired, and fails if all
    /// failures are final or no HSM starts in time.
    fn handle_outage(&self, begun: Instant, until: Instant) -> Result<(), AttemptError> {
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
        if self.log_in.invalidate_if_restored(failures.iter().all(restored)) {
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
            return Err(AttemptError::AllRefuse { cause: self.describe_failures(&[]) });
        }
        Ok(())
    }

    /// Lists why each unavailable HSM is unavailable. `silent` are those with an unanswered request.
    pub(crate) fn describe_failures(&self, silent: &[usize]) -> String {
        let none_ready = !self.hsms.is_any_ready();
        let hsms = self.endpoints.iter().enumerate();
        let describe_failures =
            hsms.filter_map(|(hsm, it)| it.describe_failure(silent.contains(&hsm), none_ready));
        describe_failures.collect::<Vec<_>>().join("; ")
    }

    /// Returns the most relevant failure: one that needs an operator comes before a transient one.
    fn worst_failure(&self) -> Option<AttemptError> {
        let failures = self.endpoints.iter().filter_map(Endpoint::failure);
        failures.max_by_key(|failure| match failure {
            failure if is_final(failure) => 2,
            AttemptError::Refused(_) => 1,
            _ => 0,
        })
    }
}

/// Closes a connection that timed out. A new one will show when the HSM is back.
fn time_out(pending: &Pending) -> AttemptError {
    pending.link().close();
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
