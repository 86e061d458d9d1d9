//! The members of the record types that front ends of two releases rewrite.

use casemate_database::Members;

use crate::records::Chain;

const RELEASED: &str = "\
trail_chains.head: bucket key hash signature end
trail_chains.stream: account region
trail_chains: stream head
";

#[test]
fn every_member_is_listed_and_none_is_removed() {
    Members::default().and::<Chain>().assert_released(RELEASED);
}
