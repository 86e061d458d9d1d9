//! Starts a front end's two background threads for the trail, which deliver log files and sign
//! digests, and reports their state.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use casemate_aws_wire::{Region, Timestamp, UnixSeconds};
use casemate_database::Database;
use casemate_events::{DeliveryQueue, DeliveryState, UndeliveredEvents};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use crate::delivery::Delivery;
use crate::signing::Signing;
use crate::store::Files;
use crate::{Result, Signer, TrailConfig};

const PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// What the trail needs from its front end.
pub struct Settings {
    /// The directory of the event log.
    pub events_directory: PathBuf,
    /// How long events are collected in the database before they are delivered.
    pub delivery_interval: Duration,
    /// The regions that the configuration lists.
    pub regions: Vec<Region>,
    /// The holder of the key that signs the digests.
    pub signer: Box<dyn Signer>,
    /// The database, which must have [`crate::SCHEMA`] and [`casemate_events::UNDELIVERED_SCHEMA`].
    pub database: Database,
    /// This front end's name in leases.
    pub holder: String,
    /// The runtime for the requests to the database and the store.
    pub runtime: Handle,
}

/// Whether this front end's deliveries and digests are up to date.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TrailState {
    /// The state of the delivery of this front end's log files.
    pub delivery: DeliveryState,
    /// Why this front end's last attempt to write digests failed.
    pub signing_failure: Option<String>,
    /// Since when this front end has waited for digests that are due.
    pub unsigned_since: Option<UnixSeconds>,
}

impl TrailState {
    /// Returns the last failure of delivery or, if there is none, of signing.
    #[must_use]
    pub fn failure(&self) -> Option<&String> {
        self.delivery.failure.as_ref().or(self.signing_failure.as_ref())
    }
}

/// A handle to the threads that deliver log files and sign digests for as long as the process runs.
pub struct Trail {
    queue: Arc<DeliveryQueue>,
    signing: Arc<Mutex<TrailState>>,
}

fn keep_signing(signing: &Signing, state: &Mutex<TrailState>) -> ! {
    let state = || state.lock().unwrap_or_else(PoisonError::into_inner);
    let mut signed_until = None;
    loop {
        std::thread::sleep(PAUSE);
        if signed_until == Some(signing.period_end(Timestamp::now())) {
            continue;
        }
        if signing.has_chains().is_ok_and(|has| !has) {
            *state() = TrailState::default();
            continue;
        }

        state().unsigned_since.get_or_insert_with(|| Timestamp::now().seconds());
        let result = signing.sign_all().map_err(|error| error.to_string());

        let mut last = state();
        if let (Err(error), None) = (&result, &last.signing_failure) {
            tracing::warn!(error, "cannot write the trail's digests; retrying");
        }
        last.signing_failure = result.as_ref().err().cloned();
        last.unsigned_since.take_if(|_| matches!(result, Ok(Some(_))));
        drop(last);

        match result {
            Ok(end) => signed_until = end,
            Err(_) => std::thread::sleep(RETRY_PAUSE),
        }
    }
}

impl Trail {
    /// Checks the store's settings and starts the threads. It does not contact the store.
    pub fn start(config: &TrailConfig, settings: Settings) -> Result<Self> {
        let Settings {
            events_directory,
            delivery_interval,
            regions,
            signer,
            database,
            holder,
            runtime,
        } = settings;

        let files = Files::open(config, runtime.clone())?;
        let delivery = Delivery {
            files: files.clone(),
            database: database.clone(),
            runtime: runtime.clone(),
            regions,
        };
        let committed = UndeliveredEvents { database: database.clone(), runtime: runtime.clone() };
        let queue = Arc::new(DeliveryQueue::new(&events_directory, committed, Box::new(delivery)));

        let period = Duration::from_secs(config.digest_seconds.get().into());
        let signing = Signing { files, signer, database, runtime, holder, period };

        let trail = Self { queue: Arc::clone(&queue), signing: Arc::default() };
        let state = Arc::clone(&trail.signing);
        let thread = |name: &str| std::thread::Builder::new().name(name.into());
        thread("trail-delivery").spawn(move || queue.run(delivery_interval))?;
        thread("trail-digests").spawn(move || keep_signing(&signing, &state))?;
        Ok(trail)
    }

    /// Returns the queue into which the event log puts its compressed segments.
    #[must_use]
    pub fn queue(&self) -> Arc<DeliveryQueue> {
        Arc::clone(&self.queue)
    }

    /// Returns the state of delivery and signing, without waiting for I/O.
    #[must_use]
    pub fn state(&self) -> TrailState {
        let signing = self.signing.lock().unwrap_or_else(PoisonError::into_inner).clone();
        TrailState { delivery: self.queue.state(), ..signing }
    }
}
