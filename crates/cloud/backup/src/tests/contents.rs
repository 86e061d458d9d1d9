//! Tests the `contents` stream, in which the database's chains share their blobs.
//!
//! In the restored text, `+a` stands for the blob `a`, `-a` for its deletion, and `.` for a record.

use std::fs;
use std::time::Duration;

use casemate_aws_wire::UnixMillis;

use super::retention::{age, prune};
use super::{CLUSTER, Fixture};
use crate::layout::CONTENTS;
use crate::ship::contents::{Blobs, Contents};
use crate::{METADATA, RestoreError, Selection};

const AGE_MAX: Duration = Duration::from_secs(1);

fn fixture() -> (Fixture, Contents) {
    let fixture = Fixture::new();
    let contents = Contents::new(&fixture.writer, AGE_MAX);
    (fixture, contents)
}

/// Adds one record, and takes a full backup with one blob for each of `letters`. Returns the time
/// of the backup.
fn renew(fixture: &mut Fixture, contents: &Contents, letters: &str) -> i64 {
    let blobs = Blobs::from_iter(letters.chars().map(|it| (it.to_string(), 1)));
    let reference = contents.store(fixture.generation, blobs, |names, out| {
        let sign = |name: &str| if letters.contains(name) { '+' } else { '-' };
        Ok(names.iter().try_for_each(|name| write!(out, "{}{name}", sign(name)))?)
    });
    fixture.log(METADATA).contents = Some(reference.unwrap());
    fixture.log(METADATA).overflowed = true;
    fixture.write(METADATA, ".")
}

#[test]
fn a_blob_is_stored_once_and_each_chain_restores_its_own_blobs() {
    let (mut fixture, contents) = fixture();
    let times = ["ab", "ab", "bc"].map(|it| renew(&mut fixture, &contents, it));
    let restored = times.map(|time| fixture.at(time).unwrap()[0].clone());
    assert_eq!(restored, ["+a+b.", "+a+b..", "+a+b-a+c..."]);
    assert_eq!(Vec::from_iter(fixture.archive().clusters().unwrap()), [CLUSTER]);
}

#[test]
fn a_chain_that_is_old_abandoned_or_incomplete_is_not_extended() {
    let causes: [fn(&Fixture, &Contents); 4] = [
        |fixture, _| {
            fixture
                .clock
                .store((UnixMillis::EPOCH + 2 * AGE_MAX).0, std::sync::atomic::Ordering::Relaxed);
        },
        |_, contents| contents.abandon_chain(),
        |fixture, _| fs::remove_file(fixture.root().join(fixture.object(CONTENTS, 1, 0))).unwrap(),
        |_, contents| {
            contents.store(1, Blobs::new(), |_, _| Err(crate::Error::other("down"))).unwrap_err();
        },
    ];
    for cause in causes {
        let (mut fixture, contents) = fixture();
        renew(&mut fixture, &contents, "ab");
        cause(&fixture, &contents);
        renew(&mut fixture, &contents, "bc");

        assert_eq!(fixture.latest()[0], "+b+c..");
    }
}

#[test]
fn contents_expire_only_with_the_last_chain_that_refers_to_them() {
    let (mut fixture, contents) = fixture();
    let [_, second] = ["a", "ab"].map(|it| renew(&mut fixture, &contents, it));
    let next_term = Contents::new(&fixture.writer, AGE_MAX);
    renew(&mut fixture, &next_term, "b");
    let expired = |fixture: &Fixture, cutoff| {
        Vec::from_iter(prune(fixture, cutoff, true).into_iter().filter(|it| it.contains(CONTENTS)))
    };

    age(&fixture);
    assert!(expired(&fixture, second + 1).is_empty());
    assert_eq!(fixture.at(second).unwrap()[0], "+a+b..");

    // This adds a chain of contents to which nothing refers yet, as happens during a full backup.
    Contents::new(&fixture.writer, AGE_MAX).store(1, Blobs::new(), |_, _| Ok(())).unwrap();
    assert_eq!(expired(&fixture, fixture.now() + 1), ["backups/1/contents/1"]);
    assert_eq!(fixture.latest()[0], "+b...");

    fs::write(fixture.root().join(fixture.object(METADATA, 4, 0)), "").unwrap();
    assert!(expired(&fixture, i64::MAX).is_empty(), "an unreadable chain may refer to any");
}

#[test]
fn contents_from_before_a_rotation_restore_until_their_generation_expires() {
    let (mut fixture, contents) = fixture();
    fixture.claim(1);
    let [first, second] = ["a", "ab"].map(|it| renew(&mut fixture, &contents, it));
    fixture.write(METADATA, ".");
    fixture.log(METADATA).contents = None;
    fixture.rotate(b"second", &[b"secret"]);
    age(&fixture);
    assert_eq!(fixture.at(first).unwrap()[0], "+a.");
    prune(&fixture, second + 1, true);
    assert_eq!(fixture.at(second).unwrap()[0], "+a+b..");
    assert!(prune(&fixture, i64::MAX, true).contains(&"backups/1/contents/1".into()));
}

#[test]
fn damaged_contents_are_named_and_a_partial_restore_has_every_record() {
    let (mut fixture, contents) = fixture();
    renew(&mut fixture, &contents, "a");
    renew(&mut fixture, &contents, "ab");

    let name = fixture.object(CONTENTS, 1, 1);
    let bytes = fs::read(fixture.root().join(&name)).unwrap();
    fs::write(fixture.root().join(&name), &bytes[..bytes.len() - 1]).unwrap();

    let Err(RestoreError::Damaged { damage, consistent }) = fixture.restore(Selection::default())
    else {
        panic!("no damage was reported");
    };
    assert_eq!(damage[0].object, name);
    assert!(fixture.restore(consistent.unwrap()).is_ok());

    let partial = fixture.restore(Selection { partial: true, ..Selection::default() });
    assert_eq!(partial.unwrap()[0], "+a..");
}

#[test]
fn other_contents_under_the_same_name_are_refused() {
    let (mut fixture, contents) = fixture();
    let first = renew(&mut fixture, &contents, "a");
    fs::remove_dir_all(fixture.root().join("backups/0000000001").join(CONTENTS)).unwrap();
    let next_term = Contents::new(&fixture.writer, AGE_MAX);
    renew(&mut fixture, &next_term, "b");
    assert!(matches!(fixture.at(first), Err(RestoreError::Damaged { .. })));
    assert_eq!(fixture.latest()[0], "+b..");
}
