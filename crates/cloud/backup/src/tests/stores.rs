//! Tests a store that is replaced or has moved, and objects that the store cannot return.

use casemate_restore_rules::histories::{Claim, Successor};

use super::*;
use crate::layout;
use crate::stores::mark::{self, Marked};

impl Fixture {
    fn make_unreadable(&self, name: &str) {
        self.writer.catalog.store.note_unreadable(name, 1, "archived");
    }

    fn mark_move(&self, to: Option<&str>) {
        let claims = self.writer.catalog.claims().unwrap();
        let now = (self.writer.clock)().unwrap();
        mark::write(&self.writer, &claims, to.map(Successor::at).as_ref(), now).unwrap();
    }
}

#[test]
fn nothing_is_written_to_a_store_that_has_taken_the_place_of_ours() {
    for begins_chain in [false, true] {
        let mut fixture = Fixture::new();
        fixture.claim(1);
        let digest = fixture.writer.catalog.find(&layout::claim(1)).unwrap().unwrap().digest;
        *fixture.writer.claim.lock().unwrap() = Some(Claim { generation: 1, digest });
        fixture.write(CLUSTER, "a");

        fs::remove_file(fixture.root().join(layout::claim(1))).unwrap();
        if begins_chain {
            fixture.claim(1);
            fixture.log(CLUSTER).overflowed = true;
        } else {
            fs::remove_file(fixture.root().join(fixture.object(CLUSTER, 1, 1))).unwrap();
        }

        fixture.log(CLUSTER).bytes.push(b'b');
        assert!(fixture.ship(CLUSTER).is_err() && !fixture.writer.permit.is_valid());
        assert_eq!(fixture.latest()[1], if begins_chain { "a" } else { "" });
    }
}

#[test]
fn nothing_follows_the_other_writes_of_a_replica_that_has_our_claim() {
    for theirs in 1..=3 {
        let mut fixture = Fixture::new();
        let paths =
            Vec::from_iter((1..=3).map(|it| fixture.root().join(fixture.object(CLUSTER, 1, it))));
        (0..theirs).for_each(|_| _ = fixture.write(CLUSTER, "x"));
        let replica = Vec::from_iter(paths.iter().filter_map(|it| fs::read(it).ok()));
        paths[..theirs].iter().for_each(|it| fs::remove_file(it).unwrap());
        fixture.log(CLUSTER).bytes.clear();
        fixture.restart(CLUSTER);
        ["a", "b"].into_iter().for_each(|it| _ = fixture.write(CLUSTER, it));

        paths[..2].iter().for_each(|it| fs::remove_file(it).unwrap());
        paths.iter().zip(replica).for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
        fixture.log(CLUSTER).bytes.push(b'c');
        let error = fixture.ship(CLUSTER).unwrap_err();
        assert_eq!(matches!(error, Error::Diverged(_)), theirs > 1, "{error}");
        assert_eq!(fixture.latest()[1], "x".repeat(theirs));
    }
}

#[test]
fn a_store_that_has_kept_only_its_claims_names_its_successor() {
    let mut fixture = Fixture::new();
    fixture.write(METADATA, "a");
    fixture.mark_move(Some("s3://next"));
    fs::remove_dir_all(fixture.root().join("backups")).unwrap();
    let refusal = fixture.restore(Selection::default());
    assert!(matches!(refusal, Err(RestoreError::Vacated(to)) if to == "s3://next"));
}

#[test]
fn a_store_that_has_moved_restores_only_on_request_and_its_copy_as_usual() {
    let mut fixture = Fixture::new();
    let before = fixture.write(METADATA, "a");
    fixture.mark_move(Some("s3://next"));
    let refusal = fixture.restore(Selection::default());
    assert!(matches!(refusal, Err(RestoreError::Moved(1, to)) if to == "s3://next"));
    assert!(fixture.at(fixture.now() + 1).is_err() && fixture.at(before).is_ok());
    fixture.restore(Selection { generation: Some(1), ..Selection::default() }).unwrap();

    for to in [None, Some(fixture.writer.catalog.store.url())] {
        fixture.mark_move(to);
        assert_eq!(fixture.latest()[0], "a");
    }

    fs::write(fixture.root().join(layout::move_mark(3)), "changed").unwrap();
    assert!(matches!(fixture.restore(Selection::default()), Err(RestoreError::UnverifiedMove(..))));
}

#[test]
fn a_rotation_vouches_for_the_mark_of_a_move_but_not_for_a_later_one_by_the_retired_key() {
    let mut fixture = Fixture::new();
    fixture.claim(1);
    fixture.mark_move(Some("s3://next"));
    let retired = Arc::clone(&fixture.writer);
    fixture.rotate(b"second", &[b"secret"]);

    let catalog = &fixture.writer.catalog;
    let read = || catalog.mark(&catalog.claims().unwrap()).unwrap();
    assert!(matches!(read(), Marked::Moved(_)));
    mark::write(&retired, &catalog.claims().unwrap(), None, (retired.clock)().unwrap()).unwrap();
    assert!(matches!(read(), Marked::Unverified(_)));
}

#[test]
fn an_unreadable_object_is_named_and_its_chain_is_replaced() {
    for sequence in 0..3 {
        let mut fixture = Fixture::new();
        ["a", "b"].into_iter().for_each(|it| _ = fixture.write(CLUSTER, it));
        let name = fixture.object(CLUSTER, 1, sequence);
        fixture.make_unreadable(&name);
        assert_eq!(fixture.read_back(CLUSTER), Some(format!("{name} cannot be read: archived")));

        let partial = fixture.restore(Selection { partial: true, ..Selection::default() }).unwrap();
        assert_eq!(partial[1], ["none", "", "a"][usize::try_from(sequence).unwrap()]);

        fixture.followers.get_mut(CLUSTER).unwrap().replace_chain().unwrap();
        fixture.write(CLUSTER, "c");
        assert_eq!(fixture.latest()[1], "abc");
    }
}

#[test]
fn an_archived_generation_stops_no_later_one() {
    let mut fixture = Fixture::new();
    fixture.claim(1);
    (0..10).for_each(|_| _ = fixture.write(METADATA, "a"));

    let store = fixture.writer.catalog.store.clone();
    for object in ["backups", "claims"]
        .iter()
        .flat_map(|it| fixture.runtime.block_on(store.list(it)).unwrap())
    {
        fixture.make_unreadable(&object.name);
    }

    fixture.claim(2);
    fixture.start_generation();
    fixture.write(CLUSTER, "b");
    fixture.rotate(b"second", &[b"secret"]);
    assert_eq!(fixture.latest(), ["a".repeat(10), "b".into()]);
    assert!(fixture.archive().copies(CLUSTER, Selection::default()).unwrap().damage.is_empty());
}

#[test]
fn the_offered_point_can_be_in_an_older_generation() {
    let mut fixture = Fixture::new();
    ["a", "b"].into_iter().for_each(|it| _ = fixture.write(METADATA, it));
    let older = fixture.object(METADATA, 1, 2);
    fixture.start_generation();
    fixture.make_unreadable(&fixture.object(METADATA, 1, 0));
    for expected in ["ab", "a"] {
        let Err(RestoreError::Damaged { consistent, .. }) = fixture.restore(Selection::default())
        else {
            panic!("no damage was reported");
        };
        assert_eq!(fixture.restore(consistent.unwrap()).unwrap()[0], expected);
        fixture.make_unreadable(&older);
    }
}
