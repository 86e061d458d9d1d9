//! Tests that a restore names a missing, changed or reordered object, and that the earlier point
//! that it suggests can be restored.

use std::fs;
use std::path::Path;

use super::{CLUSTER, Fixture};
use crate::{METADATA, RestoreError, Selection};

/// Ships three keys, each first to the cluster's stream and then to the database's. They become
/// objects 1 to 3 of both streams.
fn three_keys() -> Fixture {
    let mut fixture = Fixture::new();
    for key in ["a", "b", "c"] {
        fixture.write(CLUSTER, key);
        fixture.write(METADATA, key);
    }
    fixture
}

/// Expects a restore to fail on damage. Returns the message, and what the suggested point restores.
fn diagnose(fixture: &Fixture) -> (String, Option<[String; 2]>) {
    let Err(RestoreError::Damaged { damage, consistent }) = fixture.restore(Selection::default())
    else {
        panic!("no damage was reported");
    };
    assert!(fixture.at(fixture.now()).is_err(), "a time after the damage does not hide it");
    (damage[0].to_string(), consistent.map(|point| fixture.restore(point).unwrap()))
}

fn flip(path: &Path, at: fn(usize) -> usize) {
    let mut bytes = fs::read(path).unwrap();
    let at = at(bytes.len());
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn each_kind_of_damage_is_named_with_the_last_consistent_point() {
    type Corrupt = fn(&Path);
    let kinds: [(Corrupt, &str); 5] = [
        (|path| fs::remove_file(path).unwrap(), "is missing"),
        (|path| fs::write(path, "").unwrap(), "was changed"),
        (|path| flip(path, |_| 120), "was changed"),
        (|path| flip(path, |length| length - 1), "was changed"),
        (|path| drop(fs::copy(path.with_file_name("0000000003"), path)), "is out of order"),
    ];

    for (stream, (corrupt, text)) in
        [CLUSTER, METADATA].map(|it| kinds.map(|kind| (it, kind))).concat()
    {
        let fixture = three_keys();
        let object = fixture.object(stream, 1, 2);
        corrupt(&fixture.root().join(&object));

        let (message, offered) = diagnose(&fixture);
        assert!(message.starts_with(&format!("{object} {text}")), "{message}");
        assert_eq!(offered.unwrap(), ["a", "a"]);

        let partial = fixture.restore(Selection { partial: true, ..Selection::default() }).unwrap();
        assert_eq!(partial, if stream == CLUSTER { ["abc", "a"] } else { ["a", "abc"] });
    }
}

#[test]
fn an_object_that_is_missing_from_the_end_is_noticed_through_the_other_stream() {
    for stream in [CLUSTER, METADATA] {
        let mut fixture = three_keys();
        if stream == METADATA {
            fixture.write(CLUSTER, "d");
        }
        let object = fixture.object(stream, 1, 3);
        fs::remove_file(fixture.root().join(&object)).unwrap();
        assert_eq!(
            diagnose(&fixture),
            (format!("{object} is missing"), Some(["ab".into(), "ab".into()]))
        );
    }
}

#[test]
fn a_lost_stream_leaves_no_consistent_point() {
    let fixture = three_keys();
    fs::remove_dir_all(fixture.root().join("backups/0000000001").join(CLUSTER)).unwrap();
    assert_eq!(diagnose(&fixture), (format!("{} is missing", fixture.object(CLUSTER, 1, 0)), None));
}

#[test]
fn a_damaged_full_backup_falls_back_only_when_asked() {
    let mut fixture = three_keys();
    fixture.log(CLUSTER).overflowed = true;
    fixture.write(CLUSTER, "d");
    flip(&fixture.root().join(fixture.object(CLUSTER, 2, 0)), |length| length - 1);
    assert_eq!(diagnose(&fixture).1.unwrap(), ["abc", "abc"]);
}

#[test]
fn a_damaged_chain_of_a_later_generation_does_not_stop_a_restore_of_an_earlier_time() {
    let mut fixture = three_keys();
    let before = fixture.now();
    fixture.start_generation();
    for key in ["d", "e"] {
        fixture.log(CLUSTER).overflowed = true;
        fixture.write(CLUSTER, key);
    }
    fs::write(fixture.root().join(fixture.object(CLUSTER, 2, 0)), "").unwrap();
    assert_eq!(fixture.at(before).unwrap(), ["abc", "abc"]);
}

#[test]
fn a_partial_restore_passes_over_a_generation_that_has_lost_its_metadata() {
    let mut fixture = three_keys();
    fixture.start_generation();
    fixture.write(METADATA, "d");
    fs::remove_file(fixture.root().join(fixture.object(METADATA, 1, 0))).unwrap();
    assert!(matches!(fixture.restore(Selection::default()), Err(RestoreError::Damaged { .. })));
    let partial = fixture.restore(Selection { partial: true, ..Selection::default() });
    assert_eq!(partial.unwrap(), ["abc", "abc"]);
}
