//! Asks daemons for their health while a user watches them in the console. Each front end asks for
//! itself, so that figures that change every second never reach the database.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use casemate_aws_wire::{Error, Result};
use casemate_sdk::provider::Health;

use crate::agreed_clock::AgreedClock;
use crate::context::Context;
use crate::deployment::monitor::own_status;
use crate::deployment::record::Instance;

/// However many clients watch, a daemon is asked at most this often.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a call waits for the daemons. A later answer is returned by the next call.
const WAIT: Duration = Duration::from_millis(100);
const FORGET_AFTER: Duration = Duration::from_secs(30);
const RATES_KEPT: usize = 30;

#[derive(Clone, Default)]
pub(super) struct Observation {
    /// When the daemon last answered or failed to.
    pub(super) checked: Option<Instant>,
    /// The daemon's answer, or `None` if it did not answer.
    pub(super) health: Option<Health>,
    /// Requests per second between answers, oldest first.
    pub(super) rates: VecDeque<f64>,
    pending: bool,
}

impl Observation {
    fn record(&mut self, health: Option<Health>, now: Instant) {
        let requests = |health: &Option<Health>| Some(own_status(health.as_ref()?)?.requests);
        // The counter starts again from zero when the daemon restarts.
        let count = requests(&health).zip(requests(&self.health));
        match count.and_then(|(now, before)| now.checked_sub(before)).zip(self.checked) {
            Some((count, then)) => self.rates.push_back(count as f64 / (now - then).as_secs_f64()),
            None => self.rates.clear(),
        }

        self.rates.drain(..self.rates.len().saturating_sub(RATES_KEPT));
        (self.health, self.checked, self.pending) = (health, Some(now), false);
    }

    fn is_idle_for(&self, limit: Duration) -> bool {
        !self.pending && self.checked.is_none_or(|at| at.elapsed() >= limit)
    }
}

#[derive(Clone)]
pub(super) struct Probes {
    context: Arc<Context>,
    clock: Arc<AgreedClock>,
    by_instance: Arc<Mutex<BTreeMap<String, Observation>>>,
}

impl Probes {
    pub(super) fn new(context: Arc<Context>, clock: Arc<AgreedClock>) -> Self {
        Self { context, clock, by_instance: Arc::default() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Observation>> {
        self.by_instance.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// By how much this front end's clock is behind the HSMs'.
    pub(super) async fn clock_lag(&self) -> Result<Duration> {
        let clock = Arc::clone(&self.clock);
        let lag = tokio::task::spawn_blocking(move || clock.lag()).await;
        lag.map_err(Error::internal)?.map_err(Error::internal)
    }

    /// The latest observation of each instance.
    pub(super) async fn observe(&self, instances: &[Instance]) -> Vec<Observation> {
        self.lock().retain(|_, observation| !observation.is_idle_for(FORGET_AFTER));
        let started: Vec<_> = instances.iter().filter_map(|it| self.start_if_due(it)).collect();
        let deadline = tokio::time::Instant::now() + WAIT;
        for probe in started {
            drop(tokio::time::timeout_at(deadline, probe).await);
        }

        let observations = self.lock();
        let latest = |it: &Instance| observations.get(&it.name).cloned().unwrap_or_default();
        instances.iter().map(latest).collect()
    }

    fn start_if_due(&self, instance: &Instance) -> Option<tokio::task::JoinHandle<()>> {
        let mut observations = self.lock();
        let observation = observations.entry(instance.name.clone()).or_default();
        if !observation.is_idle_for(INTERVAL) {
            return None;
        }
        observation.pending = true;

        let (probes, instance) = (self.clone(), instance.clone());
        Some(tokio::task::spawn_blocking(move || {
            let connection = instance.connect(&probes.context).ok();
            let health = connection.and_then(|mut it| it.health().ok());
            probes.lock().entry(instance.name).or_default().record(health, Instant::now());
        }))
    }
}
