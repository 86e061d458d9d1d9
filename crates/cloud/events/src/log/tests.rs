//! Tests that follow events through a real directory. `tests/cloud` covers a full disk and real
//! stores.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::num::NonZeroU16;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use casemate_aws_wire::{AccountId, Timestamp};
use casemate_database::{Database, Record as _};
use tokio::runtime::Runtime;

use super::gzip;
use super::{
    Archive, BACKLOG_BYTES_MAX, DeliveryQueue, Destination, EventLog, EventSettings, EventStore,
    disk,
};
use crate::history::ChangeBatch;
use crate::{EventHistory, Kind, PendingEvent, Relay, UNDELIVERED_SCHEMA, UndeliveredEvents};

const EVENT: &str =
    r#"{"eventTime":"2020-01-02T03:04:05Z","readOnly":false,"recipientAccountId":"1"}"#;

/// A backup store in memory, which a test can take down.
#[derive(Clone, Default)]
struct Memory {
    files: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
    down: Arc<AtomicBool>,
}

impl Memory {
    fn text(&self) -> String {
        let files = self.files.lock().unwrap();
        String::from_utf8(files.values().flat_map(|it| gzip::decompress(it).unwrap()).collect())
            .unwrap()
    }
}

impl EventStore for Memory {
    fn put(&self, name: &str, gzip: Vec<u8>) -> io::Result<()> {
        if self.down.load(Ordering::Relaxed) {
            return Err(io::Error::other("down"));
        }
        self.files.lock().unwrap().insert(name.into(), gzip);
        Ok(())
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        Ok(self.files.lock().unwrap().keys().map(|name| name[..10].into()).collect())
    }

    fn delete_folder(&self, folder: &str) -> io::Result<()> {
        self.files.lock().unwrap().retain(|name, _| !name.starts_with(folder));
        Ok(())
    }
}

struct FrontEnd {
    log: Arc<EventLog>,
    archive: Archive,
    store: Memory,
    database: Database,
    runtime: Runtime,
    _directory: tempfile::TempDir,
}

impl FrontEnd {
    fn new() -> Self {
        let (directory, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
        let url = format!("sqlite:{}/db?mode=rwc", directory.path().display());
        let database = runtime.block_on(Database::open(&url)).unwrap();
        let history = runtime.block_on(EventHistory::open(database.clone())).unwrap();

        let settings = EventSettings { store_days: NonZeroU16::new(400), ..Default::default() };
        let log = EventLog::open_with_history(&directory.path().join("events"), &settings, history);
        let (log, store, handle) = (log.unwrap(), Memory::default(), runtime.handle().clone());
        let clock = Arc::new(|| Some(Timestamp::now()));
        let archive =
            Archive::new(Arc::clone(&log), settings, Some(Box::new(store.clone())), clock, handle);
        Self { log, archive, store, database, runtime, _directory: directory }
    }

    fn count(&self, folder: &str, suffix: &str) -> usize {
        disk::list(&self.log.directory().join(folder), suffix).unwrap().len()
    }

    fn history_batches(&self) -> usize {
        self.runtime.block_on(self.database.count::<ChangeBatch>("1")).unwrap()
    }
}

fn write_old(path: &Path, text: &str) {
    fs::write(path, text).unwrap();
    File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
}

#[test]
fn a_commands_segment_is_shipped_and_imported_once_it_is_closed() {
    let front_end = FrontEnd::new();
    let command = EventLog::open(front_end.log.directory()).unwrap();
    command.store(&AccountId::new("1"), Kind::Change, EVENT.as_bytes());
    command.flush();
    front_end.archive.sweep(true).unwrap();
    assert_eq!((front_end.count("", ".jsonl"), front_end.store.text()), (1, String::new()));

    drop(command);
    while front_end.count("", ".jsonl") > 0 {
        front_end.archive.sweep(false).unwrap();
    }
    assert_eq!(front_end.store.text(), format!("{EVENT}\n"));
    assert_eq!((front_end.count("shipped", ".gz"), front_end.history_batches()), (1, 1));
}

#[test]
fn an_expired_daily_file_of_version_0_3_is_kept_until_it_is_shipped_whole() {
    let front_end = FrontEnd::new();
    let signed = EVENT.replace('{', r#"{"requestParameters":{"X-Amz-Signature":"secret"},"#);
    let text = format!("{{\"torn{EVENT}\n{signed}\n{{\"torn");
    write_old(&front_end.log.directory().join("2020-01-02.jsonl"), &text);
    write_old(&front_end.log.directory().join("notes.jsonl"), "the operator's");

    front_end.store.down.store(true, Ordering::Relaxed);
    front_end.archive.sweep(true).unwrap();
    front_end.archive.sweep(true).unwrap_err();
    assert_eq!((front_end.count("archive", ".gz"), front_end.history_batches()), (1, 1));
    assert!(front_end.archive.state().unshipped_since.is_some());

    front_end.store.down.store(false, Ordering::Relaxed);
    front_end.archive.sweep(true).unwrap();
    assert_eq!(front_end.store.text(), text.replace("secret", "HIDDEN_DUE_TO_SECURITY_REASONS"));
    assert_eq!((front_end.archive.state().bytes, front_end.count("", ".jsonl")), (0, 1));

    front_end.store.put("9999-01-01/kept", gzip::compress(b"kept").unwrap()).unwrap();
    front_end.archive.prune_store().unwrap();
    assert_eq!(front_end.store.text(), "kept");
}

#[test]
fn what_cannot_be_written_is_shipped_from_a_bounded_backlog() {
    let FrontEnd { log, archive, store, _directory, runtime: _runtime, .. } = &FrontEnd::new();
    fs::remove_dir(log.directory()).unwrap();
    fs::write(log.directory(), "").unwrap();
    for event in [&vec![b'x'; BACKLOG_BYTES_MAX][..], b"dropped"] {
        log.store(&AccountId::new(""), Kind::Read, event);
        log.flush();
    }
    assert!(log.state().failure.is_some() && log.state().dropped == 1 && !log.is_failing());

    store.down.store(true, Ordering::Relaxed);
    archive.ship_backlog().unwrap_err();
    store.down.store(false, Ordering::Relaxed);
    archive.ship_backlog().unwrap();
    let shipped = store.files.lock().unwrap().pop_first().unwrap().1;
    assert_eq!(gzip::decompress(&shipped).unwrap().len(), BACKLOG_BYTES_MAX + 1);

    fs::remove_file(log.directory()).unwrap();
    log.flush();
    assert!(log.state().failure.is_none());
}

#[test]
fn a_full_segment_is_one_part() {
    let front_end = FrontEnd::new();
    let lines = format!("{EVENT}\n").repeat((33 << 20) / EVENT.len());
    for _ in 0..2 {
        front_end.log.append_durably(lines.as_bytes()).unwrap();
    }
    let segments = disk::list(front_end.log.directory(), ".jsonl").unwrap();
    assert_eq!(Vec::from_iter(segments.iter().map(|it| it.1.len())), [lines.len() as u64; 2]);
}

/// A trail that records every delivery attempt, even while it is down.
#[derive(Clone, Default)]
struct Attempts {
    texts: Arc<Mutex<Vec<String>>>,
    down: Arc<AtomicBool>,
}

impl Destination for Attempts {
    fn deliver(&self, _: &str, gzip: &[u8]) -> io::Result<()> {
        self.texts.lock().unwrap().push(String::from_utf8(gzip::decompress(gzip)?).unwrap());
        if self.down.load(Ordering::Relaxed) { Err(io::Error::other("down")) } else { Ok(()) }
    }
}

#[test]
fn changes_wait_in_the_database_up_to_a_bound_and_are_retried_in_the_same_batch() {
    let FrontEnd { log, archive, store, database, runtime, _directory } = FrontEnd::new();
    runtime.block_on(database.migrate(&UNDELIVERED_SCHEMA)).unwrap();
    let trail = Attempts::default();
    let committed =
        UndeliveredEvents { database: database.clone(), runtime: runtime.handle().clone() };
    let queue = Arc::new(DeliveryQueue::new(log.directory(), committed, Box::new(trail.clone())));
    let archive = archive.with_trail(Some(Arc::clone(&queue)));

    let line = |number: u8| format!("{}\n", EVENT.replace("05Z", &format!("0{number}Z")));
    let change = |number| {
        let event =
            PendingEvent::new(&AccountId::new("1"), Kind::Change, line(number).trim_end().into());
        runtime.block_on(database.put_named(PendingEvent::TABLE, &event)).unwrap();
        let relay =
            Relay::new(database.clone(), Arc::clone(&log), "one".into()).with_trail(Some(2));
        runtime.block_on(relay.drain()).unwrap();
        relay.overflowed()
    };

    trail.down.store(true, Ordering::Relaxed);
    assert_eq!(change(1), 0);
    queue.drain_database().unwrap_err();
    assert_eq!([change(2), change(3)], [0, 1]);

    trail.down.store(false, Ordering::Relaxed);
    queue.drain_database().unwrap();
    queue.drain_database().unwrap();
    archive.deliver_now().unwrap();
    assert_eq!(*trail.texts.lock().unwrap(), [1, 1, 2, 3].map(line));

    archive.sweep(true).unwrap();
    assert_eq!(store.text().lines().count(), 3);
}
