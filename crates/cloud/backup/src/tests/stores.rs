//! A store that is replaced or has moved, and objects that it cannot return.

use casemate_recovery::histories::{Claim, Successor};

use super::*;
use crate::layout;
use crate::stores::mark::{self, Marked};

impl Site {
    fn make_unreadable(&self, name: &str) {
        self.writer.catalog.store.note_unreadable(name, 1, "archived");
    }

    fn mark_move(&self, to: Option<&str>) {
        let (claims, now) = (self.writer.catalog.claims().unwrap(), (self.writer.clock)().unwrap());
        mark::write(&self.writer, &claims, to.map(Successor::at).as_ref(), now).unwrap();
    }
}

#[test]
fn nothing_is_written_to_a_store_that_has_taken_the_place_of_ours() {
    for begins_chain in [false, true] {
        let mut site = Site::new();
        site.claim(1);
        let digest = site.writer.catalog.find(&layout::claim(1)).unwrap().unwrap().digest;
        *site.writer.claim.lock().unwrap() = Some(Claim { generation: 1, digest });
        site.write(CLUSTER, "a");
        fs::remove_file(site.root().join(layout::claim(1))).unwrap();
        if begins_chain {
            site.claim(1);
            site.log(CLUSTER).overflowed = true;
        } else {
            fs::remove_file(site.root().join(site.object(CLUSTER, 1, 1))).unwrap();
        }
        site.log(CLUSTER).bytes.push(b'b');
        assert!(site.ship(CLUSTER).is_err() && !site.writer.permit.is_valid());
        assert_eq!(site.latest()[1], if begins_chain { "a" } else { "" });
    }
}

#[test]
fn nothing_follows_the_other_writes_of_a_replica_that_has_our_claim() {
    for theirs in 1..=3 {
        let mut site = Site::new();
        let paths = Vec::from_iter((1..=3).map(|it| site.root().join(site.object(CLUSTER, 1, it))));
        (0..theirs).for_each(|_| _ = site.write(CLUSTER, "x"));
        let replica = Vec::from_iter(paths.iter().filter_map(|it| fs::read(it).ok()));
        paths[..theirs].iter().for_each(|it| fs::remove_file(it).unwrap());
        site.log(CLUSTER).bytes.clear();
        site.restart(CLUSTER);
        ["a", "b"].into_iter().for_each(|it| _ = site.write(CLUSTER, it));

        paths[..2].iter().for_each(|it| fs::remove_file(it).unwrap());
        paths.iter().zip(replica).for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
        site.log(CLUSTER).bytes.push(b'c');
        let error = site.ship(CLUSTER).unwrap_err();
        assert_eq!(matches!(error, Error::Diverged(_)), theirs > 1, "{error}");
        assert_eq!(site.latest()[1], "x".repeat(theirs));
    }
}

#[test]
fn a_store_that_has_kept_only_its_claims_names_its_successor() {
    let mut site = Site::new();
    site.write(METADATA, "a");
    site.mark_move(Some("s3://next"));
    fs::remove_dir_all(site.root().join("backups")).unwrap();
    let refusal = site.restore(Selection::default());
    assert!(matches!(refusal, Err(RestoreError::Vacated(to)) if to == "s3://next"));
}

#[test]
fn a_store_that_has_moved_restores_only_on_request_and_its_copy_as_usual() {
    let mut site = Site::new();
    let before = site.write(METADATA, "a");
    site.mark_move(Some("s3://next"));
    let refusal = site.restore(Selection::default());
    assert!(matches!(refusal, Err(RestoreError::Moved(1, to)) if to == "s3://next"));
    assert!(site.at(site.now() + 1).is_err() && site.at(before).is_ok());
    site.restore(Selection { generation: Some(1), ..Selection::default() }).unwrap();
    for to in [None, Some(site.writer.catalog.store.url())] {
        site.mark_move(to);
        assert_eq!(site.latest()[0], "a");
    }
    fs::write(site.root().join(layout::move_mark(3)), "changed").unwrap();
    assert!(matches!(site.restore(Selection::default()), Err(RestoreError::UnverifiedMove(..))));
}

#[test]
fn a_rotation_vouches_for_the_mark_of_a_move_but_not_for_a_later_one_by_the_retired_key() {
    let mut site = Site::new();
    site.claim(1);
    site.mark_move(Some("s3://next"));
    let retired = Arc::clone(&site.writer);
    site.rotate(b"second", &[b"secret"]);
    let catalog = &site.writer.catalog;
    let read = || catalog.mark(&catalog.claims().unwrap()).unwrap();
    assert!(matches!(read(), Marked::Moved(_)));
    mark::write(&retired, &catalog.claims().unwrap(), None, (retired.clock)().unwrap()).unwrap();
    assert!(matches!(read(), Marked::Unverified(_)));
}

#[test]
fn an_unreadable_object_is_named_and_its_chain_is_replaced() {
    for sequence in 0..3 {
        let mut site = Site::new();
        ["a", "b"].into_iter().for_each(|it| _ = site.write(CLUSTER, it));
        let name = site.object(CLUSTER, 1, sequence);
        site.make_unreadable(&name);
        assert_eq!(site.read_back(CLUSTER), Some(format!("{name} cannot be read: archived")));
        let partial = site.restore(Selection { partial: true, ..Selection::default() }).unwrap();
        assert_eq!(partial[1], ["none", "", "a"][usize::try_from(sequence).unwrap()]);
        site.followers.get_mut(CLUSTER).unwrap().replace_chain().unwrap();
        site.write(CLUSTER, "c");
        assert_eq!(site.latest()[1], "abc");
    }
}

#[test]
fn an_archived_generation_stops_no_later_one() {
    let mut site = Site::new();
    site.claim(1);
    (0..10).for_each(|_| _ = site.write(METADATA, "a"));
    let store = site.writer.catalog.store.clone();
    for object in
        ["backups", "claims"].iter().flat_map(|it| site.runtime.block_on(store.list(it)).unwrap())
    {
        site.make_unreadable(&object.name);
    }
    site.claim(2);
    site.start_generation();
    site.write(CLUSTER, "b");
    site.rotate(b"second", &[b"secret"]);
    assert_eq!(site.latest(), ["a".repeat(10), "b".into()]);
    assert!(site.archive().copies(CLUSTER, Selection::default()).unwrap().damage.is_empty());
}

#[test]
fn the_offered_point_can_be_in_an_older_generation() {
    let mut site = Site::new();
    ["a", "b"].into_iter().for_each(|it| _ = site.write(METADATA, it));
    let older = site.object(METADATA, 1, 2);
    site.start_generation();
    site.make_unreadable(&site.object(METADATA, 1, 0));
    for expected in ["ab", "a"] {
        let Err(RestoreError::Damaged { consistent, .. }) = site.restore(Selection::default())
        else {
            panic!("no damage was reported");
        };
        assert_eq!(site.restore(consistent.unwrap()).unwrap()[0], expected);
        site.make_unreadable(&older);
    }
}
