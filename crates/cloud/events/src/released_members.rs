//! Lists the released members of this crate's records that front ends rewrite. Front ends of two
//! releases share these records during an upgrade, so no member may be removed.

use casemate_database::Members;

use crate::Writer;
use crate::requests::Totals;

const RELEASED: &str = "\
event_writers: name started
request_counts: month writer accounts
";

#[test]
fn every_member_is_listed_and_none_is_removed() {
    Members::default().and::<Writer>().and::<Totals>().assert_released(RELEASED);
}
