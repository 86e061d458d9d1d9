//! Starts and stops the background work that stores a front end's audit events.
//!
//! Events go to the *log* on the front end's disk and to the *history* in the database, which
//! `LookupEvents` reads. The event of a change commits with that change, and the *relay* then moves
//! it from the database to the log. The *archive* ships the log's files to the backup store, and
//! passes events on to the signed *trail*.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::{Timestamp, UnixMillis};
use casemate_backup::Store;
use casemate_control_plane::TrailKey;
use casemate_database::Database;
use casemate_events::{
    Archive, EventHistory, EventLog, EventStore, ExpiryClock, Relay, WhenFull, Writer,
};
use casemate_health::observation;
use casemate_iam::Activity;
use casemate_trail::{Signer, Trail};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::task::{AbortHandle, spawn_blocking};

use crate::error::{Context as _, Exit, Result};
use crate::event_gaps::Gaps;
use crate::{Backend, local_events};

const LOG_TARGET: &str = "casemate_cloud::events";
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);
/// How many of the relay's batches of events may wait in the database for delivery to the trail.
const UNDELIVERED_MAX: usize = 100_000;

/// Lets the archive keep its files in the backup store.
struct BackupStore(Store, Handle);

impl EventStore for BackupStore {
    fn put(&self, name: &str, gzip: Vec<u8>) -> io::Result<()> {
        self.1.block_on(self.0.put_events(name, gzip)).map_err(io::Error::other)
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        self.1.block_on(self.0.event_folders()).map_err(io::Error::other)
    }

    fn delete_folder(&self, folder: &str) -> io::Result<()> {
        self.1.block_on(self.0.delete_event_folder(folder)).map_err(io::Error::other)
    }
}

/// Signs the trail's digests with a key in the service cluster.
struct ServiceClusterSigner(Arc<TrailKey>);

impl Signer for ServiceClusterSigner {
    fn public_key(&self) -> Result<Vec<u8>> {
        Ok(self.0.public_key()?)
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>> {
        Ok(self.0.sign(message)?)
    }

    fn time(&self) -> Result<Timestamp> {
        Ok(Timestamp(self.0.time()?))
    }
}

/// Starts the delivery of the trail, if one is configured. Its tables are created in either case.
fn start_trail(backend: &Backend) -> Result<Option<Trail>> {
    let Backend { config, database, installation, runtime, .. } = backend;
    runtime.block_on(database.migrate(&casemate_trail::SCHEMA))?;
    runtime.block_on(database.migrate(&casemate_events::UNDELIVERED_SCHEMA))?;

    let Some(trail) = &config.trail else { return Ok(None) };
    let settings = casemate_trail::Settings {
        events_directory: config.events_directory(),
        delivery_interval: Duration::from_secs(config.event_log.segment_seconds.get().into()),
        regions: config.api_settings().regions,
        signer: Box::new(ServiceClusterSigner(Arc::clone(&installation.trail_key))),
        database: database.clone(),
        holder: backend.lease_holder()?,
        runtime: runtime.handle().clone(),
    };
    Trail::start(trail, settings).exit(Exit::Configuration).map(Some)
}

async fn keep_storing_counts(log: Arc<EventLog>, database: Database) {
    log.requests().keep_storing(&database).await;
}

/// A front end's events, and the background work that stores them.
pub struct Events {
    /// The event log on this machine's disk.
    pub log: Arc<EventLog>,
    /// The history in the database.
    pub history: Arc<EventHistory>,
    archive: Arc<Archive>,
    relay: Arc<Relay>,
    trail: Option<Trail>,
    gaps: Arc<Gaps>,
    /// This front end's entry in the list of disks that may have unsent events.
    local: local_events::Entry,
    /// The tasks that keep this front end registered in the database.
    renewals: [AbortHandle; 2],
    /// The fields of the health observation that depend only on the configuration.
    configured: observation::Events,
}

impl Events {
    /// Opens the log, and records this process's activities there from now on.
    pub fn start(backend: &Backend) -> Result<Arc<Self>> {
        let Backend { config, database, runtime, .. } = backend;
        let settings = &config.event_log;
        let directory = config.events_directory();

        let history = runtime.block_on(EventHistory::open(database.clone()))?;
        let log = EventLog::open_with_history(&directory, settings, Arc::clone(&history));
        let log = log.context(directory.display()).exit(Exit::Configuration)?;
        Activity::record_to(Arc::clone(&log));

        let store = config
            .backup
            .as_ref()
            .filter(|_| settings.ship)
            .map(Store::open)
            .transpose()
            .exit(Exit::Configuration)?;
        let configured = observation::Events {
            ships: store.is_some(),
            max_bytes: u64::from(settings.max_mib.get()) << 20,
            segment_seconds: settings.segment_seconds.get().into(),
            refuses_when_full: settings.when_full == WhenFull::Refuse,
            ..observation::Events::default()
        };

        let handle = runtime.handle().clone();
        let store =
            store.map(|it| -> Box<dyn EventStore> { Box::new(BackupStore(it, handle.clone())) });
        let deletions = Arc::clone(&backend.installation.deletions);
        let clock: ExpiryClock =
            Arc::new(move || deletions.time().unwrap_or_default().map(Timestamp));
        let archive =
            Archive::new(Arc::clone(&log), settings.clone(), store, Arc::clone(&clock), handle);

        let trail = start_trail(backend)?;
        let archive = Arc::new(archive.with_trail(trail.as_ref().map(Trail::queue)));

        let sweeper = Arc::clone(&archive);
        std::thread::Builder::new().name("event-archive".into()).spawn(move || sweeper.run())?;
        runtime.spawn(Arc::clone(&history).keep_publishing());
        let holder = backend.lease_holder()?;
        runtime.spawn(Arc::clone(&history).keep_pruning(settings.clone(), clock, holder));
        runtime.spawn(keep_storing_counts(Arc::clone(&log), database.clone()));

        let relay = Relay::new(database.clone(), Arc::clone(&log), backend.lease_holder()?);
        let relay = Arc::new(relay.with_trail(trail.as_ref().map(|_| UNDELIVERED_MAX)));
        runtime.spawn(Arc::clone(&relay).run());

        let gaps = Arc::new(Gaps {
            own: Writer { name: backend.lease_holder()?, started: UnixMillis::now() },
            database: database.clone(),
            iam: Arc::clone(&backend.iam),
            log: Arc::clone(&log),
            relay: Arc::clone(&relay),
            trail: trail.as_ref().map(Trail::queue),
            reported: Mutex::default(),
        });
        let local = local_events::Entry {
            database: database.clone(),
            front_end: backend.lease_holder()?,
            directory: directory.display().to_string(),
        };
        let renewals = [
            runtime.spawn(Arc::clone(&gaps).keep_recording()).abort_handle(),
            runtime.spawn(local.clone().keep_renewing()).abort_handle(),
        ];
        Ok(Arc::new(Self {
            log,
            history,
            archive,
            relay,
            trail,
            gaps,
            local,
            renewals,
            configured,
        }))
    }

    /// Returns the state of the event pipeline, for the health checks.
    pub fn observe(&self) -> observation::Events {
        observation::Events {
            log: self.log.state(),
            archive: self.archive.state(),
            history_dropped: self.history.dropped(),
            relay_failure: self.relay.failure(),
            trail: self.trail.as_ref().map(Trail::state),
            ..self.configured.clone()
        }
    }

    /// Saves this front end's last events at shutdown.
    ///
    /// It writes the events that are still in memory, and delivers to the trail those that only
    /// this disk has. If either step fails, this run stays registered in the database, so that the
    /// next front end records a gap. Finally it ships the log to the backup store.
    pub async fn finish(&self) {
        self.renewals.iter().for_each(AbortHandle::abort);

        let log = Arc::clone(&self.log);
        let archive = Arc::clone(&self.archive);
        let write = spawn_blocking(move || {
            log.sync().or_else(|error| archive.ship_backlog().and(Err(error)))
        });
        let store = async {
            // The relay's result is ignored, because events that it fails to move stay in the
            // database.
            let (written, published, _) =
                tokio::join!(write, self.history.publish(), self.relay.drain());
            written??;
            Ok(published?)
        };
        let count = async { Ok(self.log.requests().store(&self.gaps.database).await?) };

        let (is_stored, is_counted) = tokio::join!(succeeds(store), succeeds(count));
        if !is_counted {
            tracing::warn!(target: LOG_TARGET, "the last requests may be missing from the accounts' usage");
        }
        if !is_stored {
            tracing::warn!(target: LOG_TARGET, "the last events may be missing from the event log or the history");
        }

        let archive = Arc::clone(&self.archive);
        let is_delivered =
            succeeds(async { Ok(spawn_blocking(move || archive.deliver_now()).await??) }).await;
        if !is_delivered {
            tracing::warn!(target: LOG_TARGET, "the last events reach the trail when a front end next uses this disk");
        } else if is_stored {
            let end = async {
                self.gaps.deregister().await?;
                // If this fails, the next front end delivers the changes.
                if let Some(queue) = self.trail.as_ref().map(Trail::queue) {
                    spawn_blocking(move || queue.drain_database()).await??;
                }
                Ok(())
            };
            succeeds(end).await;
        }

        // Shipping comes last, because it keeps the log's directory locked while it waits for the
        // store.
        let archive = Arc::clone(&self.archive);
        if !succeeds(async { Ok(spawn_blocking(move || archive.ship_now()).await??) }).await {
            tracing::warn!(target: LOG_TARGET, "the last events are shipped when a front end next uses this disk");
        } else if is_delivered && (self.configured.ships || self.trail.is_some()) {
            succeeds(async { Ok(self.local.remove().await?) }).await;
        }

        // Compressing the segments may have found the operator's last commands.
        if is_stored {
            succeeds(async { Ok(self.history.publish().await?) }).await;
        }
    }
}

/// Whether a step of the shutdown succeeds in time.
fn succeeds(step: impl Future<Output = Result<()>>) -> impl Future<Output = bool> {
    let step = Box::pin(step);
    async { matches!(tokio::time::timeout(FINISH_TIMEOUT, step).await, Ok(Ok(()))) }
}
