//! The members of the record types that release 0.7.0 rewrites.

use casemate_database::Members;

use crate::Writer;
use crate::requests::Totals;

const RELEASED: &str = "\
event_writers: name started
request_counts: month writer accounts
";

#[test]
fn no_member_is_added_or_removed() {
    Members::default().and::<Writer>().and::<Totals>().assert_released(RELEASED);
}
