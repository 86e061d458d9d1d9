//! Tests how much the passes of the read-back read, and how soon they find damage.

use std::fs::{self, File};
use std::time::UNIX_EPOCH;

use super::{CLUSTER, Fixture};
use crate::ship::read_back::{PASSES_PER_ROUND, Reader};

/// A chain of 41 objects, and a reader that has verified it.
fn verified_chain() -> (Fixture, Reader) {
    let mut fixture = Fixture::new();
    let mut reader = Reader::default();
    for _ in 0..40 {
        fixture.write(CLUSTER, "a");
    }
    assert_eq!(fixture.read_back_with(&mut reader, CLUSTER), None);
    (fixture, reader)
}

#[test]
fn the_passes_of_a_day_read_each_byte_once() {
    let (fixture, mut reader) = verified_chain();
    let stored = fixture.stored_bytes(CLUSTER);
    let mut read = 0;
    assert_eq!(reader.bytes, stored);
    for _ in 0..PASSES_PER_ROUND {
        assert_eq!(fixture.read_back_with(&mut reader, CLUSTER), None);
        assert!(reader.bytes < stored / 10);
        read += reader.bytes;
    }
    assert_eq!(read, stored);
}

#[test]
fn damage_is_found_in_the_next_pass_if_a_listing_shows_it_and_otherwise_within_a_day() {
    for (sequence, keeps_time, passes) in
        [(7, false, 1), (41, true, 1), (7, true, PASSES_PER_ROUND)]
    {
        let (mut fixture, mut reader) = verified_chain();
        fixture.write(CLUSTER, "new");

        let name = fixture.object(CLUSTER, 1, sequence);
        let path = fixture.root().join(&name);
        let time =
            if keeps_time { path.metadata().unwrap().modified().unwrap() } else { UNIX_EPOCH };
        let mut bytes = fs::read(&path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(&path, bytes).unwrap();
        File::open(&path).unwrap().set_modified(time).unwrap();

        let found = (0..passes).find_map(|_| fixture.read_back_with(&mut reader, CLUSTER));
        assert_eq!(found, Some(format!("{name} was changed or truncated")));
        assert_eq!(fixture.read_back_with(&mut reader, CLUSTER), found);
    }
}
