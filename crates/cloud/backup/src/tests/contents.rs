//! The database's chains share their blobs. A restore shows `+a` for a blob and `-a` for a deletion.

use std::fs;
use std::time::Duration;

use casemate_aws_wire::UnixMillis;

use super::retention::{age, prune};
use super::{CLUSTER, Site};
use crate::layout::CONTENTS;
use crate::ship::contents::{Blobs, Contents};
use crate::{METADATA, RestoreError, Selection};

const AGE_MAX: Duration = Duration::from_secs(1);

fn site() -> (Site, Contents) {
    let site = Site::new();
    let contents = Contents::new(&site.writer, AGE_MAX);
    (site, contents)
}

/// Takes a full backup with a blob for each letter and one more record, a dot. Returns its time.
fn renew(site: &mut Site, contents: &Contents, letters: &str) -> i64 {
    let blobs = Blobs::from_iter(letters.chars().map(|it| (it.to_string(), 1)));
    let reference = contents.store(site.generation, blobs, |names, out| {
        let sign = |name: &str| if letters.contains(name) { '+' } else { '-' };
        Ok(names.iter().try_for_each(|name| write!(out, "{}{name}", sign(name)))?)
    });
    site.log(METADATA).contents = Some(reference.unwrap());
    site.log(METADATA).overflowed = true;
    site.write(METADATA, ".")
}

#[test]
fn a_blob_is_stored_once_and_each_chain_restores_its_own_blobs() {
    let (mut site, contents) = site();
    let times = ["ab", "ab", "bc"].map(|it| renew(&mut site, &contents, it));
    let restored = times.map(|time| site.at(time).unwrap()[0].clone());
    assert_eq!(restored, ["+a+b.", "+a+b..", "+a+b-a+c..."]);
    assert_eq!(Vec::from_iter(site.archive().clusters().unwrap()), [CLUSTER]);
}

#[test]
fn a_chain_that_is_old_abandoned_or_incomplete_is_not_extended() {
    let causes: [fn(&Site, &Contents); 4] = [
        |site, _| {
            site.clock
                .store((UnixMillis::EPOCH + 2 * AGE_MAX).0, std::sync::atomic::Ordering::Relaxed);
        },
        |_, contents| contents.abandon_chain(),
        |site, _| fs::remove_file(site.root().join(site.object(CONTENTS, 1, 0))).unwrap(),
        |_, contents| {
            contents.store(1, Blobs::new(), |_, _| Err(crate::Error::other("down"))).unwrap_err();
        },
    ];
    for cause in causes {
        let (mut site, contents) = site();
        renew(&mut site, &contents, "ab");
        cause(&site, &contents);
        renew(&mut site, &contents, "bc");
        assert_eq!(site.latest()[0], "+b+c..");
    }
}

#[test]
fn contents_expire_only_with_the_last_chain_that_refers_to_them() {
    let (mut site, contents) = site();
    let [_, second] = ["a", "ab"].map(|it| renew(&mut site, &contents, it));
    let next_term = Contents::new(&site.writer, AGE_MAX);
    renew(&mut site, &next_term, "b");
    let expired = |site: &Site, cutoff| {
        Vec::from_iter(prune(site, cutoff, true).into_iter().filter(|it| it.contains(CONTENTS)))
    };
    age(&site);
    assert!(expired(&site, second + 1).is_empty());
    assert_eq!(site.at(second).unwrap()[0], "+a+b..");
    // No chain refers to this one yet, as during a full backup.
    Contents::new(&site.writer, AGE_MAX).store(1, Blobs::new(), |_, _| Ok(())).unwrap();
    assert_eq!(expired(&site, site.now() + 1), ["backups/1/contents/1"]);
    assert_eq!(site.latest()[0], "+b...");
    fs::write(site.root().join(site.object(METADATA, 4, 0)), "").unwrap();
    assert!(expired(&site, i64::MAX).is_empty(), "an unreadable chain may refer to any");
}

#[test]
fn contents_from_before_a_rotation_restore_until_their_generation_expires() {
    let (mut site, contents) = site();
    site.claim(1);
    let [first, second] = ["a", "ab"].map(|it| renew(&mut site, &contents, it));
    site.write(METADATA, ".");
    site.log(METADATA).contents = None;
    site.rotate(b"second", &[b"secret"]);
    age(&site);
    assert_eq!(site.at(first).unwrap()[0], "+a.");
    prune(&site, second + 1, true);
    assert_eq!(site.at(second).unwrap()[0], "+a+b..");
    assert!(prune(&site, i64::MAX, true).contains(&"backups/1/contents/1".into()));
}

#[test]
fn damaged_contents_are_named_and_a_partial_restore_has_every_record() {
    let (mut site, contents) = site();
    renew(&mut site, &contents, "a");
    renew(&mut site, &contents, "ab");
    let name = site.object(CONTENTS, 1, 1);
    let bytes = fs::read(site.root().join(&name)).unwrap();
    fs::write(site.root().join(&name), &bytes[..bytes.len() - 1]).unwrap();
    let Err(RestoreError::Damaged { damage, consistent }) = site.restore(Selection::default())
    else {
        panic!("no damage was reported");
    };
    assert_eq!(damage[0].object, name);
    assert!(site.restore(consistent.unwrap()).is_ok());
    let partial = site.restore(Selection { partial: true, ..Selection::default() });
    assert_eq!(partial.unwrap()[0], "+a..");
}

#[test]
fn other_contents_under_the_same_name_are_refused() {
    let (mut site, contents) = site();
    let first = renew(&mut site, &contents, "a");
    fs::remove_dir_all(site.root().join("backups/0000000001").join(CONTENTS)).unwrap();
    let next_term = Contents::new(&site.writer, AGE_MAX);
    renew(&mut site, &next_term, "b");
    assert!(matches!(site.at(first), Err(RestoreError::Damaged { .. })));
    assert_eq!(site.latest()[0], "+b..");
}
