//! A missing, changed or reordered object is named, and the offered point restores.

use std::fs;
use std::path::Path;

use super::{CLUSTER, Site};
use crate::{METADATA, RestoreError, Selection};

/// Three keys, each with its material first: objects 1 to 3 of both streams.
fn three_keys() -> Site {
    let mut site = Site::new();
    for key in ["a", "b", "c"] {
        site.write(CLUSTER, key);
        site.write(METADATA, key);
    }
    site
}

/// The message, and what the offered point restores.
fn diagnose(site: &Site) -> (String, Option<[String; 2]>) {
    let Err(RestoreError::Damaged { damage, consistent }) = site.restore(Selection::default())
    else {
        panic!("no damage was reported");
    };
    assert!(site.at(site.now()).is_err(), "a time after the damage does not hide it");
    (damage[0].to_string(), consistent.map(|point| site.restore(point).unwrap()))
}

fn flip(path: &Path, at: fn(usize) -> usize) {
    let mut bytes = fs::read(path).unwrap();
    let at = at(bytes.len());
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn each_kind_of_damage_is_named_with_the_last_consistent_point() {
    type Spoil = fn(&Path);
    let kinds: [(Spoil, &str); 5] = [
        (|path| fs::remove_file(path).unwrap(), "is missing"),
        (|path| fs::write(path, "").unwrap(), "was changed"),
        (|path| flip(path, |_| 120), "was changed"),
        (|path| flip(path, |length| length - 1), "was changed"),
        (|path| drop(fs::copy(path.with_file_name("0000000003"), path)), "is out of order"),
    ];
    for (stream, (spoil, text)) in
        [CLUSTER, METADATA].map(|it| kinds.map(|kind| (it, kind))).concat()
    {
        let site = three_keys();
        let object = site.object(stream, 1, 2);
        spoil(&site.root().join(&object));
        let (message, offered) = diagnose(&site);
        assert!(message.starts_with(&format!("{object} {text}")), "{message}");
        assert_eq!(offered.unwrap(), ["a", "a"]);
        let partial = site.restore(Selection { partial: true, ..Selection::default() }).unwrap();
        assert_eq!(partial, if stream == CLUSTER { ["abc", "a"] } else { ["a", "abc"] });
    }
}

#[test]
fn an_object_that_is_missing_from_the_end_is_noticed_through_the_other_stream() {
    for stream in [CLUSTER, METADATA] {
        let mut site = three_keys();
        if stream == METADATA {
            site.write(CLUSTER, "d");
        }
        let object = site.object(stream, 1, 3);
        fs::remove_file(site.root().join(&object)).unwrap();
        assert_eq!(
            diagnose(&site),
            (format!("{object} is missing"), Some(["ab".into(), "ab".into()]))
        );
    }
}

#[test]
fn a_lost_stream_leaves_no_consistent_point() {
    let site = three_keys();
    fs::remove_dir_all(site.root().join("backups/0000000001").join(CLUSTER)).unwrap();
    assert_eq!(diagnose(&site), (format!("{} is missing", site.object(CLUSTER, 1, 0)), None));
}

#[test]
fn a_damaged_full_backup_falls_back_only_when_asked() {
    let mut site = three_keys();
    site.log(CLUSTER).overflowed = true;
    site.write(CLUSTER, "d");
    flip(&site.root().join(site.object(CLUSTER, 2, 0)), |length| length - 1);
    assert_eq!(diagnose(&site).1.unwrap(), ["abc", "abc"]);
}

#[test]
fn a_damaged_chain_of_a_later_generation_does_not_stop_a_restore_of_an_earlier_time() {
    let mut site = three_keys();
    let before = site.now();
    site.start_generation();
    for key in ["d", "e"] {
        site.log(CLUSTER).overflowed = true;
        site.write(CLUSTER, key);
    }
    fs::write(site.root().join(site.object(CLUSTER, 2, 0)), "").unwrap();
    assert_eq!(site.at(before).unwrap(), ["abc", "abc"]);
}

#[test]
fn a_partial_restore_passes_over_a_generation_that_has_lost_its_metadata() {
    let mut site = three_keys();
    site.start_generation();
    site.write(METADATA, "d");
    fs::remove_file(site.root().join(site.object(METADATA, 1, 0))).unwrap();
    assert!(matches!(site.restore(Selection::default()), Err(RestoreError::Damaged { .. })));
    let partial = site.restore(Selection { partial: true, ..Selection::default() });
    assert_eq!(partial.unwrap(), ["abc", "abc"]);
}
