//! A compromised HSM can lie about its own key use, but cannot forge management entries, impersonate another HSM, or
//! exhaust memory.

use casemate_protocol::Error;
use casemate_protocol::identity::{LogInId, ObjectId};
use casemate_protocol::messages::{AuditEntry, AuditOperation};
use prost::Message as _;

use super::{ALICE, Bench, author, command};
use crate::commands::Change;
use crate::commands::discarded_objects::DiscardedObjects;
use crate::commands::usage::UsageCounters;
use crate::limits;

fn entry() -> AuditEntry {
    let (operation, target) = (AuditOperation::Sign.number(), "a key".to_owned());
    AuditEntry { operation, target, uses: 1, hsm: vec![9; 10], ..AuditEntry::default() }
}

#[test]
fn usage_report_adds_only_key_uses_under_the_proposers_id() {
    let mut bench = Bench::new();
    let uses = |uses| Change::UsageCounters(UsageCounters { uses, ..UsageCounters::default() });
    let report = |entries| command(None, uses(entries));
    let (change, long) = (AuditOperation::DeleteUser.number(), "a".repeat(4_096));
    for refused in [
        report(vec![AuditEntry { uses: 0, ..entry() }]),
        report(vec![entry(), AuditEntry { operation: change, ..entry() }]),
        report(vec![AuditEntry { target: long, ..entry() }]),
        report(vec![entry(); limits::TALLIES_AT_ONCE + 1]),
        command(Some(author(ALICE)), uses(vec![entry()])),
    ] {
        let refused = bench.seal(&refused);
        assert_eq!(bench.apply(&refused), Err(Error::Internal));
    }
    assert_eq!(bench.applier.state.key_use_log.last(), 0);
    let accepted = bench.seal(&report(vec![entry(); limits::TALLIES_AT_ONCE]));
    bench.apply(&accepted).unwrap();
    let log = &bench.applier.state.key_use_log;
    assert_eq!(log.last(), limits::TALLIES_AT_ONCE as u64);
    let (_, first) = log.entries_after(0).next().unwrap();
    let first = AuditEntry::decode(first).unwrap();
    assert_eq!(first.hsm, [1; 10], "the entry names its proposer");
}

#[test]
fn a_batch_of_discarded_objects_has_no_author_and_a_bounded_size() {
    let mut bench = Bench::new();
    let object = (LogInId::from_bytes([1; 16]), ObjectId::from_bytes([2; 16]));
    let batch = |count| Change::Discarded(DiscardedObjects(vec![object; count]));
    let most = limits::DISCARDED_OBJECTS_AT_ONCE;

    for refused in [command(Some(author(ALICE)), batch(1)), command(None, batch(most + 1))] {
        let refused = bench.seal(&refused);
        assert_eq!(bench.apply(&refused), Err(Error::Internal));
    }
    assert!(!bench.applier.state.has_revoked(object));

    let accepted = bench.seal(&command(None, batch(most)));
    bench.apply(&accepted).unwrap();
    assert!(bench.applier.state.has_revoked(object));
}
