//! Tests reading a cluster's newest copy from each generation.

use std::fs;

use casemate_aws_wire::UnixMillis;

use super::{CLUSTER, Fixture};
use crate::{Archive, FILES, METADATA, Selection};

/// The generation and content of each copy, and the number of damaged objects.
fn read(archive: &mut Archive, selection: Selection) -> (Vec<(u64, String)>, usize) {
    let found = archive.copies(CLUSTER, selection).unwrap();
    let mut contents = Vec::new();
    for copy in &found.copies {
        let mut content = Vec::new();
        if !archive.write_copy(copy, &mut content).unwrap() {
            return read(archive, selection);
        }
        contents.push((copy.generation, String::from_utf8(content).unwrap()));
    }
    (contents, found.damage.len())
}

#[test]
fn each_generation_offers_its_newest_copy_even_if_the_stream_has_ended() {
    let mut fixture = Fixture::new();
    let early = fixture.write(CLUSTER, "a");
    fixture.write(CLUSTER, "b");
    fixture.start_generation();
    fixture.write(CLUSTER, "c");
    fixture.followers.get_mut(CLUSTER).unwrap().end().unwrap();
    fixture.start_generation_of(&[FILES, METADATA]);

    let mut archive = fixture.archive();
    let all = Selection::default();
    assert_eq!(read(&mut archive, all), (vec![(2, "abc".into()), (1, "ab".into())], 0));
    assert_eq!(read(&mut archive, Selection { generation: Some(1), ..all }).0, [(1, "ab".into())]);
    assert_eq!(
        read(&mut archive, Selection { at: Some(UnixMillis(early)), ..all }).0,
        [(1, "a".into())]
    );

    let copies = archive.copies(CLUSTER, all).unwrap().copies;
    assert_eq!(copies.iter().map(|it| it.has_ended).collect::<Vec<_>>(), [true, false]);
}

#[test]
fn a_front_end_reads_a_customers_chain_up_to_its_damage_and_nothing_else() {
    let mut fixture = Fixture::new();
    fixture.write(CLUSTER, "a");
    fixture.write(CLUSTER, "b");

    let store = fixture.writer.catalog.store.clone();
    let signer = fixture.writer.catalog.signer;
    let mut archive = Archive::new(store, fixture.runtime.handle().clone(), signer, &[]).unwrap();
    let all = Selection::default();
    let is_locked =
        |archive: &Archive, name| archive.copies(name, all).unwrap().copies[0].is_locked;
    assert!(is_locked(&archive, CLUSTER));
    archive.read_as(&fixture.writer.identity);
    assert!(!is_locked(&archive, CLUSTER));
    assert!(is_locked(&archive, FILES) && is_locked(&archive, METADATA));

    let last = fixture.root().join(fixture.object(CLUSTER, 1, 2));
    fs::write(&last, fs::read(&last).unwrap().split_last().unwrap().1).unwrap();
    assert_eq!(read(&mut archive, all), (vec![(1, "a".into())], 1));
}
