//! Connects the event log to the history, the backup store and the trail, and starts their background work.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::{Timestamp, now_millis};
use casemate_backup::Store;
use casemate_control_plane::Installation;
use casemate_database::Database;
use casemate_events::{
    Archive, EventLog, EventStore, ExpiryClock, History, Relay, WhenFull, Writer,
};
use casemate_iam::{Activity, Iam};
use casemate_trail::{Signer, Trail};
use serde_json::json;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use crate::backend::Backend;
use crate::error::{Context as _, Exit, Result};
use crate::health::observation;

const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

struct BackupStore(Store, Handle);

impl EventStore for BackupStore {
    fn put(&self, name: &str, gzip: Vec<u8>) -> io::Result<()> {
        self.1.block_on(self.0.put_events(name, gzip)).map_err(io::Error::other)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.1.block_on(self.0.list_events("")).map_err(io::Error::other)
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.1.block_on(self.0.delete_events(name)).map_err(io::Error::other)
    }
}

struct ServiceClusterSigner(Arc<Installation>);

impl Signer for ServiceClusterSigner {
    fn public_key(&self) -> Result<Vec<u8>> {
        Ok(self.0.trail_public_key()?)
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>> {
        Ok(self.0.sign_for_trail(message)?)
    }

    fn time(&self) -> Result<Timestamp> {
        Ok(Timestamp(self.0.trail_time()?))
    }
}

/// Records a gap for every account and for the operator, for each run of a front end that ended
/// without storing its events.
async fn record_gaps(own: &Writer, database: &Database, iam: &Iam) -> Result<()> {
    for ended in own.renew(database).await? {
        let gap = Activity::service("casemate", "EventGap").failed(
            &"A front end stopped without storing its last events. Events of reads, cryptographic \
              calls and failed calls may be missing. If its disk was lost, only the event history \
              has its last changes.",
        );
        let started = Timestamp(ended.started).iso8601();
        let for_tenants = gap.clone().details(json!({ "frontEndStartTime": started }));
        let for_operator =
            gap.details(json!({ "frontEnd": ended.name, "frontEndStartTime": started }));
        let accounts = iam.accounts().await?;
        let events = accounts.iter().map(|it| for_tenants.clone().account(&it.id).pending());
        let events = Vec::from_iter(events.chain([for_operator.pending()]));
        ended.remove(database, &events).await?;
    }
    Ok(())
}

async fn keep_recording_gaps(own: Writer, database: Database, iam: Arc<Iam>) {
    loop {
        let pause = match record_gaps(&own, &database, &iam).await {
            Ok(()) => Writer::RENEWAL,
            Err(error) => {
                tracing::warn!(%error, "cannot look for gaps in the events; retrying");
                Writer::RENEWAL / 6
            }
        };
        tokio::time::sleep(pause).await;
    }
}

fn start_trail(backend: &Backend) -> Result<Option<Trail>> {
    let Backend { config, database, installation, runtime, .. } = backend;
    runtime.block_on(database.migrate(&casemate_trail::SCHEMA))?;
    let Some(trail) = &config.trail else { return Ok(None) };
    let settings = casemate_trail::Settings {
        events_directory: config.events_directory(),
        regions: config.api_settings().regions,
        signer: Box::new(ServiceClusterSigner(Arc::clone(installation))),
        database: database.clone(),
        holder: backend.lease_holder()?,
        runtime: runtime.handle().clone(),
    };
    Trail::start(trail, settings).exit(Exit::Configuration).map(Some)
}

pub(crate) struct Events {
    pub(crate) log: Arc<EventLog>,
    pub(crate) history: Arc<History>,
    archive: Arc<Archive>,
    relay: Arc<Relay>,
    trail: Option<Trail>,
    database: Database,
    writer: Writer,
    gap_recorder: AbortHandle,
    /// The members that the configuration decides.
    configured: observation::Events,
}

impl Events {
    pub(crate) fn start(backend: &Backend) -> Result<Arc<Self>> {
        let Backend { config, database, runtime, .. } = backend;
        let (directory, settings) = (config.events_directory(), &config.event_log);
        let history = runtime.block_on(History::open(database.clone()))?;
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
            refuses_when_full: settings.when_full == WhenFull::Refuse,
            ..observation::Events::default()
        };
        let handle = runtime.handle().clone();
        let store =
            store.map(|it| -> Box<dyn EventStore> { Box::new(BackupStore(it, handle.clone())) });
        let installation = Arc::clone(&backend.installation);
        let clock: ExpiryClock =
            Arc::new(move || installation.deletion_time().unwrap_or_default().map(Timestamp));
        let archive =
            Archive::new(Arc::clone(&log), settings.clone(), store, Arc::clone(&clock), handle);
        let trail = start_trail(backend)?;
        let archive = Arc::new(archive.with_trail(trail.as_ref().map(Trail::queue)));

        let sweeper = Arc::clone(&archive);
        std::thread::Builder::new().name("event-archive".into()).spawn(move || sweeper.run())?;
        runtime.spawn(Arc::clone(&history).keep_publishing());
        runtime.spawn(Arc::clone(&history).keep_pruning(
            settings.clone(),
            clock,
            backend.lease_holder()?,
        ));
        let relay =
            Arc::new(Relay::new(database.clone(), Arc::clone(&log), backend.lease_holder()?));
        runtime.spawn(Arc::clone(&relay).run());
        let writer = Writer { name: backend.lease_holder()?, started: now_millis() };
        let gaps = keep_recording_gaps(writer.clone(), database.clone(), Arc::clone(&backend.iam));
        let (gap_recorder, database) = (runtime.spawn(gaps).abort_handle(), database.clone());
        Ok(Arc::new(Self {
            log,
            history,
            archive,
            relay,
            trail,
            database,
            writer,
            gap_recorder,
            configured,
        }))
    }

    pub(crate) fn observe(&self) -> observation::Events {
        observation::Events {
            log: self.log.state(),
            archive: self.archive.state(),
            history_dropped: self.history.dropped(),
            relay_failure: self.relay.failure(),
            trail: self.trail.as_ref().map(Trail::state),
            ..self.configured.clone()
        }
    }

    /// Stores what is still in memory. If that fails, the next front end records a gap.
    pub(crate) async fn finish(&self) {
        self.gap_recorder.abort();
        let (log, archive) = (Arc::clone(&self.log), Arc::clone(&self.archive));
        let write = tokio::task::spawn_blocking(move || {
            log.sync().or_else(|error| archive.ship_backlog().and(Err(error)))
        });
        let store = async {
            // What the relay leaves is safe in the database.
            let (written, published, _) =
                tokio::join!(write, self.history.publish(), self.relay.drain());
            written??;
            published?;
            Result::Ok(self.writer.remove(&self.database, &[]).await?)
        };
        if !matches!(tokio::time::timeout(FINISH_TIMEOUT, Box::pin(store)).await, Ok(Ok(()))) {
            tracing::warn!("the last events may be missing from the event log or the history");
        }
        let archive = Arc::clone(&self.archive);
        let deliver = tokio::task::spawn_blocking(move || archive.deliver_now());
        if !matches!(tokio::time::timeout(FINISH_TIMEOUT, deliver).await, Ok(Ok(Ok(())))) {
            tracing::warn!("the last events reach the trail when a front end next uses this disk");
        }
    }
}
