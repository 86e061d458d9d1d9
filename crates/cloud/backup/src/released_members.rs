//! The members of the record types that release 0.7.0 rewrites.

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
fn no_member_is_added_or_removed() {
    Members::default().and::<Memory>().assert_released(RELEASED);
}
