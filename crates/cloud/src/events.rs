//! Connects the event log to the history and the backup store, and starts their background work.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::Timestamp;
use casemate_backup::Store;
use casemate_iam::{Activity, Archive, EventLog, EventStore, ExpiryClock, History, WhenFull};
use tokio::runtime::Handle;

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

pub(crate) struct Events {
    pub(crate) log: Arc<EventLog>,
    pub(crate) history: Arc<History>,
    archive: Arc<Archive>,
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
        let archive = Arc::new(archive);

        let sweeper = Arc::clone(&archive);
        std::thread::Builder::new().name("event-archive".into()).spawn(move || sweeper.run())?;
        runtime.spawn(Arc::clone(&history).keep_publishing());
        runtime.spawn(Arc::clone(&history).keep_pruning(
            settings.clone(),
            clock,
            backend.lease_holder()?,
        ));
        Ok(Arc::new(Self { log, history, archive, configured }))
    }

    pub(crate) fn observe(&self) -> observation::Events {
        observation::Events {
            log: self.log.state(),
            archive: self.archive.state(),
            history_dropped: self.history.dropped(),
            ..self.configured.clone()
        }
    }

    /// Stores what is still in memory.
    pub(crate) async fn finish(&self) {
        let (log, archive) = (Arc::clone(&self.log), Arc::clone(&self.archive));
        let write = tokio::task::spawn_blocking(move || {
            log.flush();
            archive.ship_backlog()
        });
        let both = async { tokio::join!(write, self.history.publish()) };
        if !matches!(tokio::time::timeout(FINISH_TIMEOUT, both).await, Ok((Ok(Ok(())), Ok(())))) {
            tracing::warn!("the last events may be missing from the event log or the history");
        }
    }
}
