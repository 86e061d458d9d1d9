//! Checks that this crate's record types keep every member that a release has stored. During an
//! upgrade, front ends of two releases rewrite the same records.

use casemate_database::Members;

use crate::histories::memory::Memory;

const RELEASED: &str = "\
lost_writes.ancestry: generation incarnation
lost_writes.marks.discard: until after time
lost_writes.marks.line: generation incarnation
lost_writes.marks: line serial discard
lost_writes: ancestry marks unexplained
";

#[test]
fn every_member_is_listed_and_none_is_removed() {
    Members::default().and::<Memory>().assert_released(RELEASED);
}
