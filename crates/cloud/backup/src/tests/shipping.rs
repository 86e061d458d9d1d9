//! Tests that everything shipped can be restored, despite restarts, outages and lost objects.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use casemate_sdk::admin::backup::RecoveryKey;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::{CLUSTER, Fixture, LogSource};
use crate::layout::{self, Stream};
use crate::object::CONTENT_BYTES_MAX;
use crate::{Archive, Error, Identity, METADATA, RestoreError, Selection};

#[derive(Clone, Debug)]
enum Step {
    Write,
    WriteSeveralObjects,
    Restart,
    Overflow,
    BreakOff,
    StoreOutage,
    Renew,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => Just(Step::Write),
        1 => Just(Step::WriteSeveralObjects),
        2 => Just(Step::Restart),
        1 => Just(Step::Overflow),
        1 => Just(Step::BreakOff),
        2 => Just(Step::StoreOutage),
        2 => Just(Step::Renew),
    ]
}

fn take(fixture: &mut Fixture, step: &Step) {
    let long = "x".repeat(CONTENT_BYTES_MAX + 1);
    match step {
        Step::Write => {}
        Step::WriteSeveralObjects => fixture.log(CLUSTER).bytes.extend_from_slice(long.as_bytes()),
        Step::Restart => fixture.restart(CLUSTER),
        Step::Overflow => fixture.log(CLUSTER).overflowed = true,
        Step::BreakOff => {
            fixture.log(CLUSTER).bytes.extend_from_slice(long.as_bytes());
            fixture.log(CLUSTER).breaks_off = true;
            drop(fixture.ship(CLUSTER));
            fixture.restart(CLUSTER);
        }
        Step::StoreOutage => {
            let away = fixture.directory.path().join("away");
            fs::rename(fixture.root(), &away).unwrap();
            fixture.log(CLUSTER).bytes.push(b'o');
            assert!(fixture.ship(CLUSTER).is_err());
            fs::rename(&away, fixture.root()).unwrap();
        }
        Step::Renew => {
            let follower = fixture.followers.get_mut(CLUSTER).unwrap();
            follower.renew_if_due(&Arc::default(), UnixMillis(i64::MAX / 2), Duration::ZERO);
            // Wait for the renewal's thread, which would race with a later restart or outage.
            while fixture.followers[CLUSTER].is_taking_full_backup() {
                std::thread::sleep(Duration::from_millis(1));
            }
            fixture.log(CLUSTER).bytes.push(b'r');
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 12,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_shipped_state_can_be_restored(steps in prop::collection::vec(step(), 1..8)) {
        let mut fixture = Fixture::new();
        let mut shipped = Vec::new();
        for (number, step) in steps.iter().enumerate() {
            take(&mut fixture, step);
            let time = fixture.write(CLUSTER, &number.to_string());
            shipped.push((time, fixture.log(CLUSTER).bytes.len()));
            fixture.write(METADATA, "m");
        }

        let all = fixture.log(CLUSTER).bytes.clone();
        prop_assert!(fixture.latest()[1].as_bytes() == all);
        for (number, (time, length)) in shipped.into_iter().enumerate() {
            let [metadata, cluster] = fixture.at(time).unwrap();
            prop_assert_eq!(metadata.len(), number);
            prop_assert!(cluster.as_bytes() == &all[..length]);
        }
    }
}

#[test]
fn an_idle_source_writes_nothing_until_its_chain_is_old() {
    let mut fixture = Fixture::new();
    let week = Duration::from_hours(7 * 24);
    fixture.write(CLUSTER, "a");
    let before = fixture.now();
    fixture.ship(CLUSTER).unwrap();
    fixture.restart(CLUSTER);

    let mut renew_at = |now| {
        let follower = fixture.followers.get_mut(CLUSTER).unwrap();
        follower.renew_if_due(&Arc::default(), now, week);
        while follower.is_taking_full_backup() {
            std::thread::sleep(Duration::from_millis(1));
        }
        fixture.ship(CLUSTER).unwrap();
        fixture.now()
    };
    assert_eq!(renew_at(UnixMillis(0) + week), before);
    assert!(renew_at(UnixMillis(before) + week) > before);

    fs::remove_dir_all(fixture.root().join(Stream::new(1, CLUSTER).chain_folder(1))).unwrap();
    fixture.write(METADATA, "m");
    assert_eq!(fixture.latest(), ["m", "a"]);
}

#[test]
fn a_full_backup_that_fails_for_a_day_is_overdue() {
    let mut fixture = Fixture::new();
    let day = Duration::from_hours(24);
    fixture.log(CLUSTER).breaks_off = true;
    take(&mut fixture, &Step::Renew);
    fixture.ship(CLUSTER).unwrap();

    let overdue =
        |days| fixture.followers[CLUSTER].overdue(UnixMillis(fixture.now()) + day * days, 7 * day);
    assert_eq!(overdue(7), None);
    assert_eq!(
        overdue(9).unwrap(),
        "it is 9 days old, and the next one failed: the source broke off"
    );
}

#[test]
fn a_new_chain_counts_only_once_it_has_caught_up() {
    let mut fixture = Fixture::new();
    fixture.write(CLUSTER, "a");
    let mut old = fixture.follower(CLUSTER, &fixture.sources[CLUSTER]);
    take(&mut fixture, &Step::Renew);
    old.ship().unwrap();
    assert!(fixture.root().join(fixture.object(CLUSTER, 2, 0)).exists());
    assert_eq!(fixture.latest()[1], "ar");
    fixture.write(CLUSTER, "b");
    fs::remove_dir_all(fixture.root().join(Stream::new(1, CLUSTER).chain_folder(1))).unwrap();
    assert_eq!(fixture.latest()[1], "arb");
}

#[test]
fn a_second_writer_is_noticed_and_replaces_nothing() {
    let mut fixture = Fixture::new();
    let copy = LogSource::default();
    let mut second = fixture.follower(METADATA, &copy);
    second.check_sole_writer().unwrap();

    fixture.write(METADATA, "first");
    assert!(matches!(second.check_sole_writer(), Err(Error::Diverged(_))));
    copy.0.lock().unwrap().bytes.extend(b"second");
    assert!(matches!(second.ship(), Err(Error::Diverged(_))));
    assert_eq!(fixture.latest()[0], "first");
}

#[test]
fn a_contested_generation_must_be_chosen() {
    let mut fixture = Fixture::new();
    fixture.write(METADATA, "old");
    fixture.start_generation();
    fixture.write(METADATA, " new");
    assert_eq!(fixture.latest()[0], "old new");

    fixture.writer.put(&layout::claim(3), "".into()).unwrap();
    assert_eq!(fixture.latest()[0], "old new", "a generation without backups is skipped");

    fixture.writer.put(&layout::contest(2, 1), "".into()).unwrap();
    let refusal = fixture.restore(Selection::default());
    assert!(matches!(refusal, Err(RestoreError::Contested { older: 1, newer: 2 })));
    let first = Selection { generation: Some(1), ..Selection::default() };
    assert_eq!(fixture.restore(first).unwrap()[0], "old");
}

#[test]
fn a_restore_needs_the_right_signer_and_recovery_key() {
    let fixture = Fixture::new();
    let download = |signer, key: &RecoveryKey| {
        let store = fixture.writer.catalog.store.clone();
        let runtime = fixture.runtime.handle().clone();
        let mut archive = Archive::new(store, runtime, signer, std::slice::from_ref(key)).unwrap();
        archive.download(Selection::default(), fixture.directory.path(), &|_, _| {}).err()
    };

    let ours = fixture.writer.catalog.signer;
    let other = Identity::new(b"other", Vec::new()).signer();
    assert!(matches!(download(other, &fixture.key), Some(RestoreError::Foreign(it)) if it == ours));
    let other_key = RecoveryKey::generate().unwrap();
    assert!(matches!(download(ours, &other_key), Some(RestoreError::OtherKey(1))));
}

#[test]
fn a_rollback_of_the_store_is_noticed_even_after_later_writes() {
    for later in ["", "c"] {
        let mut fixture = Fixture::new();
        fixture.write(CLUSTER, "a");
        assert!(fixture.followers.get_mut(CLUSTER).unwrap().chain().has_newest().unwrap());
        fixture.write(CLUSTER, "b");
        fs::remove_file(fixture.root().join(fixture.object(CLUSTER, 1, 2))).unwrap();

        fixture.log(CLUSTER).bytes.extend(later.bytes());
        assert_eq!(fixture.ship(CLUSTER).is_ok(), later.is_empty());

        let follower = fixture.followers.get_mut(CLUSTER).unwrap();
        assert!(!follower.chain().has_newest().unwrap());
        follower.replace_chain().unwrap();
        assert_eq!(fixture.ship(CLUSTER).unwrap().unwrap().chain, 2);
        assert_eq!(fixture.latest()[1], format!("ab{later}"));
    }
}

#[test]
fn a_new_object_does_not_hide_the_loss_of_one_that_was_checked() {
    for restarts in [false, true] {
        let mut fixture = Fixture::new();
        fixture.write(CLUSTER, "a");
        assert!(fixture.followers.get_mut(CLUSTER).unwrap().chain().has_newest().unwrap());
        if restarts {
            fixture.restart(CLUSTER);
        }

        fs::remove_file(fixture.root().join(fixture.object(CLUSTER, 1, 1))).unwrap();
        fixture.log(CLUSTER).bytes.push(b'b');
        assert!(fixture.ship(CLUSTER).is_err());
        assert!(!fixture.followers.get_mut(CLUSTER).unwrap().chain().has_newest().unwrap());
    }
}

#[test]
fn a_chain_that_lost_an_object_is_replaced() {
    let mut fixture = Fixture::new();
    fixture.write(CLUSTER, "a");
    assert_eq!(fixture.read_back(CLUSTER), None);

    fs::remove_file(fixture.root().join(fixture.object(CLUSTER, 1, 0))).unwrap();
    assert_eq!(fixture.read_back(CLUSTER), Some(fixture.object(CLUSTER, 1, 0) + " is missing"));

    let follower = fixture.followers.get_mut(CLUSTER).unwrap();
    assert_eq!(follower.replace_chain().unwrap(), None);
    fixture.write(CLUSTER, "b");
    fixture.write(CLUSTER, "c");
    assert_eq!(fixture.latest()[1], "abc");

    fs::remove_file(fixture.root().join(fixture.object(CLUSTER, 2, 0))).unwrap();
    fixture.restart(CLUSTER);
    fixture.ship(CLUSTER).unwrap();
    assert_eq!(fixture.latest()[1], "abc");
}

#[test]
fn the_read_back_notices_a_flipped_bit_in_any_part_of_any_object() {
    let mut fixture = Fixture::new();
    fixture.write(CLUSTER, "a");
    for name in [0, 1].map(|sequence| fixture.object(CLUSTER, 1, sequence)) {
        let path = fixture.root().join(&name);
        let intact = fs::read(&path).unwrap();
        for position in (0..intact.len()).step_by(31).chain([intact.len() - 1]) {
            let mut flipped = intact.clone();
            flipped[position] ^= 1;
            fs::write(&path, flipped).unwrap();
            assert!(
                fixture.read_back(CLUSTER).is_some_and(|it| it.starts_with(&name)),
                "{position}"
            );
        }
        fs::write(&path, intact).unwrap();
    }
    assert_eq!(fixture.read_back(CLUSTER), None);
}
