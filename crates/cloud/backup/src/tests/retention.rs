//! Retention deletes only what no restore within the period needs.

use std::cell::RefCell;
use std::fs::{self, File};
use std::time::UNIX_EPOCH;

use casemate_aws_wire::UnixMillis;

use super::{CLUSTER, Site};
use crate::ship::retention::Retention;
use crate::{FILES, METADATA};

/// Makes the store's clock agree that every object so far is old.
pub(super) fn age(site: &Site) {
    for object in site.runtime.block_on(site.writer.catalog.store.list("backups")).unwrap() {
        File::open(site.root().join(object.name)).unwrap().set_modified(UNIX_EPOCH).unwrap();
    }
}

pub(super) fn prune(site: &Site, cutoff: i64, with_older: bool) -> Vec<String> {
    let deleted = RefCell::new(Vec::new());
    let note = |folder: &str| deleted.borrow_mut().push(folder.replace("000000000", ""));
    let (catalog, is_hosted) = (&site.writer.catalog, &|name: &str| name == CLUSTER);
    let retention = Retention {
        catalog,
        cutoff: UnixMillis(cutoff),
        deleted: &note,
        is_hosted,
        kept: &[],
        spared: Default::default(),
    };
    retention.prune(site.generation, with_older).unwrap();
    deleted.into_inner()
}

fn new_chain(site: &mut Site, text: &str) -> i64 {
    site.log(CLUSTER).overflowed = true;
    site.write(CLUSTER, text);
    site.write(METADATA, text)
}

#[test]
fn a_chain_expires_when_both_clocks_say_that_its_successor_is_old() {
    let mut site = Site::new();
    let (second, third) = (new_chain(&mut site, "a"), new_chain(&mut site, "b"));
    assert!(prune(&site, third + 1000, true).is_empty(), "the store's clock disagrees");
    age(&site);
    assert!(prune(&site, second - 1, true).is_empty(), "the database's clock disagrees");
    assert_eq!(prune(&site, second, true), ["backups/1/cluster-a/1"]);
    assert_eq!(site.at(second).unwrap(), ["a", "a"]);
    assert_eq!(prune(&site, i64::MAX, true), ["backups/1/cluster-a/2"]);
    assert_eq!(site.latest(), ["ab", "ab"]);
}

#[test]
fn a_successor_with_a_gap_replaces_nothing() {
    let mut site = Site::new();
    new_chain(&mut site, "a");
    site.write(CLUSTER, "b");
    site.write(CLUSTER, "c");
    age(&site);
    fs::remove_file(site.root().join(site.object(CLUSTER, 2, 1))).unwrap();
    assert!(prune(&site, i64::MAX, true).is_empty());
}

#[test]
fn an_old_generation_keeps_the_last_copy_of_a_cluster_that_is_down() {
    let mut site = Site::new();
    site.write(CLUSTER, "a");
    site.start_generation_of(&[FILES, METADATA]);
    age(&site);
    assert_eq!(prune(&site, i64::MAX, true), ["backups/1/files/1", "backups/1/metadata/1"]);
    site.restart(CLUSTER);
    site.ship(CLUSTER).unwrap();
    age(&site);
    assert_eq!(prune(&site, i64::MAX, true), ["backups/1/cluster-a/1"]);
}

#[test]
fn an_ended_stream_and_an_old_generation_expire() {
    let mut site = Site::new();
    let before = site.write(CLUSTER, "a");
    site.followers.get_mut(CLUSTER).unwrap().end().unwrap();
    assert_eq!([&site.at(before).unwrap()[1], &site.latest()[1]], ["a", "none"]);
    age(&site);
    assert_eq!(prune(&site, site.now() + 1, true), ["backups/1/cluster-a/1"]);

    site.start_generation();
    age(&site);
    assert!(prune(&site, site.now(), true).is_empty());
    assert!(prune(&site, i64::MAX, false).is_empty(), "a second writer keeps its generation");
    assert_eq!(prune(&site, i64::MAX, true).len(), 3);
    assert_eq!(site.latest(), ["", "a"]);
}
