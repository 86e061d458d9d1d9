//! Tests that retention deletes only what no restore within the retention period needs.

use std::cell::RefCell;
use std::fs::{self, File};
use std::time::UNIX_EPOCH;

use casemate_aws_wire::UnixMillis;

use super::{CLUSTER, Fixture};
use crate::ship::retention::Retention;
use crate::{FILES, METADATA};

/// Backdates every object, so that it is old by the store's clock.
pub(super) fn age(fixture: &Fixture) {
    for object in fixture.runtime.block_on(fixture.writer.catalog.store.list("backups")).unwrap() {
        File::open(fixture.root().join(object.name)).unwrap().set_modified(UNIX_EPOCH).unwrap();
    }
}

/// Runs retention, and returns the deleted folders without the leading zeros of their numbers.
pub(super) fn prune(fixture: &Fixture, cutoff: i64, with_older: bool) -> Vec<String> {
    let deleted = RefCell::new(Vec::new());
    let note = |folder: &str| deleted.borrow_mut().push(folder.replace("000000000", ""));
    let catalog = &fixture.writer.catalog;
    let is_hosted = &|name: &str| name == CLUSTER;
    let retention = Retention {
        catalog,
        cutoff: UnixMillis(cutoff),
        deleted: &note,
        is_hosted,
        kept: &[],
        spared: Default::default(),
    };
    retention.prune(fixture.generation, with_older).unwrap();
    deleted.into_inner()
}

fn new_chain(fixture: &mut Fixture, text: &str) -> i64 {
    fixture.log(CLUSTER).overflowed = true;
    fixture.write(CLUSTER, text);
    fixture.write(METADATA, text)
}

#[test]
fn a_chain_expires_when_both_clocks_say_that_its_successor_is_old() {
    let mut fixture = Fixture::new();
    let second = new_chain(&mut fixture, "a");
    let third = new_chain(&mut fixture, "b");
    assert!(prune(&fixture, third + 1000, true).is_empty(), "the store's clock disagrees");
    age(&fixture);
    assert!(prune(&fixture, second - 1, true).is_empty(), "the database's clock disagrees");
    assert_eq!(prune(&fixture, second, true), ["backups/1/cluster-a/1"]);
    assert_eq!(fixture.at(second).unwrap(), ["a", "a"]);
    assert_eq!(prune(&fixture, i64::MAX, true), ["backups/1/cluster-a/2"]);
    assert_eq!(fixture.latest(), ["ab", "ab"]);
}

#[test]
fn a_successor_with_a_gap_replaces_nothing() {
    let mut fixture = Fixture::new();
    new_chain(&mut fixture, "a");
    fixture.write(CLUSTER, "b");
    fixture.write(CLUSTER, "c");
    age(&fixture);
    fs::remove_file(fixture.root().join(fixture.object(CLUSTER, 2, 1))).unwrap();
    assert!(prune(&fixture, i64::MAX, true).is_empty());
}

#[test]
fn an_old_generation_keeps_the_last_copy_of_a_cluster_that_is_down() {
    let mut fixture = Fixture::new();
    fixture.write(CLUSTER, "a");
    fixture.start_generation_of(&[FILES, METADATA]);
    age(&fixture);
    assert_eq!(prune(&fixture, i64::MAX, true), ["backups/1/files/1", "backups/1/metadata/1"]);
    fixture.restart(CLUSTER);
    fixture.ship(CLUSTER).unwrap();
    age(&fixture);
    assert_eq!(prune(&fixture, i64::MAX, true), ["backups/1/cluster-a/1"]);
}

#[test]
fn an_ended_stream_and_an_old_generation_expire() {
    let mut fixture = Fixture::new();
    let before = fixture.write(CLUSTER, "a");
    fixture.followers.get_mut(CLUSTER).unwrap().end().unwrap();
    assert_eq!([&fixture.at(before).unwrap()[1], &fixture.latest()[1]], ["a", "none"]);
    age(&fixture);
    assert_eq!(prune(&fixture, fixture.now() + 1, true), ["backups/1/cluster-a/1"]);

    fixture.start_generation();
    age(&fixture);
    assert!(prune(&fixture, fixture.now(), true).is_empty());
    assert!(prune(&fixture, i64::MAX, false).is_empty(), "a second writer keeps its generation");
    assert_eq!(prune(&fixture, i64::MAX, true).len(), 3);
    assert_eq!(fixture.latest(), ["", "a"]);
}
