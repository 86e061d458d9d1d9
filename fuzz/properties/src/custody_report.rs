//! The report of `casemate cluster attest`, which an auditor receives from someone else.

use std::sync::LazyLock;

use casemate_client::Trust;
use casemate_sdk::admin::custody::{CustodyReport, SignedAcceptList};

/// A cluster of two HSMs made it, with swtpm.
const RECORDED: &str = include_str!("../../corpus/custody_report/report");

static TERMS: LazyLock<(SignedAcceptList, Trust)> = LazyLock::new(|| {
    let list = SignedAcceptList::from_pem(include_str!("../../corpus/custody_report/list"));
    let ca = include_bytes!("../../corpus/custody_report/anchor").to_vec();
    (list.unwrap(), Trust { cluster: Trust::ANY_CLUSTER, ca, key_sha256: None })
});

static PROVEN: LazyLock<String> =
    LazyLock::new(|| proven(&CustodyReport::from_json(RECORDED).unwrap()).unwrap());

/// What a report proves, if it verifies without a problem.
fn proven(report: &CustodyReport) -> Option<String> {
    let verified = report.verify(&TERMS.0, &TERMS.1).ok()?;
    verified.problems.is_empty().then(|| format!("{verified:?}"))
}

/// A report round-trips, and proves either nothing or exactly what the recorded one does.
pub fn custody_report(input: &[u8]) {
    let Ok(report) = CustodyReport::from_json(&String::from_utf8_lossy(input)) else { return };
    if let Ok(text) = report.to_json() {
        assert_eq!(CustodyReport::from_json(&text).unwrap().to_json().unwrap(), text);
    }
    let expected = &*PROVEN;
    assert!(proven(&report).is_none_or(|it| it == *expected));
}
