//! Lists the released members of this crate's records that front ends rewrite. Front ends of two
//! releases share these records during an upgrade, so no member may be removed.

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
