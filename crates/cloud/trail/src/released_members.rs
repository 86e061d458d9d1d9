//! The members of the record types that release 0.7.0 rewrites.

use casemate_database::Members;

use crate::records::Chain;

const RELEASED: &str = "\
trail_chains.head: bucket key hash signature end
trail_chains.stream: account region
trail_chains: stream head
";

#[test]
fn no_member_is_added_or_removed() {
    Members::default().and::<Chain>().assert_released(RELEASED);
}
