use openraft::{CommittedLeaderId, EntryPayload, LogId};

use super::*;
use crate::runtime::Executor;
use crate::storage::entry_codec::encode_entry;
use crate::storage::format::{SNAPSHOT_MAGIC, encode};
use crate::storage::simulated_disk::SimulatedDisk;
use crate::storage::writer::{self, Job};
use crate::types::{Batch, Entry, Meta};

fn id(index: u64) -> LogId<u64> {
    LogId::new(CommittedLeaderId::new(1, 1), index)
}

fn entry(index: u64) -> (Kind, Vec<u8>) {
    let payload = EntryPayload::Normal(Batch(vec![Arc::from(&b"pebble"[..])]));
    (Kind::Entry, encode_entry(&Entry { log_id: id(index), payload }).unwrap())
}

/// Opens the store and appends records. Returns the contents from before the append.
fn write(disk: &Arc<dyn Disk>, records: Vec<(Kind, Vec<u8>)>) -> Contents {
    let contents = open(disk, 0).unwrap();
    let executor = Executor::threads().unwrap();
    let (jobs, _health, thread) = writer::start(Arc::clone(disk), &contents, &executor).unwrap();
    jobs.send(Job::Append { records, last_index: 0, done: Box::new(|done| assert!(done.is_ok())) })
        .unwrap();
    drop(jobs);
    thread.unwrap().join().unwrap();
    contents
}

fn put_snapshot(disk: &Arc<dyn Disk>, index: u64) {
    let meta = Meta { last_log_id: Some(id(index)), ..Meta::default() };
    let mut bytes = record::file_header(SNAPSHOT_MAGIC, index, [0; 8]);
    let mut chain = Chain::after_header(&bytes);
    record::write(&mut bytes, &mut chain, Kind::Meta as u8, &encode(&meta).unwrap());
    record::write(&mut bytes, &mut chain, Kind::End as u8, &[]);
    disk.append(&snapshot_name(index), &bytes).unwrap();
}

/// Power was lost between installing the snapshot and writing the purge record.
#[test]
fn the_log_resumes_after_a_received_snapshot() {
    let purge = (Kind::Purge, encode(&id(1)).unwrap());
    for existing in [vec![], vec![entry(0), entry(1)], vec![entry(0), entry(1), purge]] {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::default());
        let received = (Kind::Received, encode(&id(10)).unwrap());
        write(&disk, existing.into_iter().chain([received]).collect());
        put_snapshot(&disk, 10);
        let found = write(&disk, vec![entry(11)]);
        assert_eq!((found.entries.last(), found.purged), (None, Some(id(10))));
        for last in [11, 12, 13] {
            let found = write(&disk, vec![entry(last + 1)]);
            let found = (found.entries.first_index(), found.entries.last(), found.purged);
            assert_eq!(found, (Some(11), Some(id(last)), Some(id(10))));
        }
    }
}

#[test]
fn a_noncontiguous_entry_is_corruption() {
    for (received, next) in
        [(None, 11), (Some(10), 12), (Some(10), 10), (Some(10), 1), (Some(0), 1)]
    {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::default());
        let received = received.map(|index| (Kind::Received, encode(&id(index)).unwrap()));
        let records = [entry(0), entry(1)].into_iter().chain(received).chain([entry(next)]);
        write(&disk, records.collect());
        put_snapshot(&disk, 10);
        assert!(matches!(open(&disk, 0), Err(StoreError::Damaged { .. })), "{next}");
    }
}
