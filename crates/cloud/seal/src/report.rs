//! Builds the report on a test of the bindings.

use std::collections::BTreeMap;

use casemate_aws_wire::Timestamp;
use casemate_control_plane::seal_report::SealReport;

use crate::binding::Binding;
use crate::memory::link_of;
use crate::stored::Stored;

/// Builds this machine's report. `failures` has the error of each binding that failed, by name.
pub(crate) fn new(stored: Option<&Stored>, mut failures: BTreeMap<String, String>) -> SealReport {
    let first = stored.and_then(|it| it.bindings.first());
    if stored.is_some() && first.is_none() {
        failures.insert("the seal".into(), "it has no binding".into());
    }

    SealReport {
        machine: nix::unistd::gethostname().unwrap_or_default().display().to_string(),
        time: Timestamp::now().seconds(),
        provider: first.map_or("", Binding::provider).into(),
        had_plaintext: stored.is_some_and(|it| it.had_plaintext),
        exposed_files: stored
            .into_iter()
            .flat_map(Stored::exposed_files)
            .map(|it| link_of(it).display().to_string())
            .collect(),
        bindings: stored.iter().flat_map(|it| &it.bindings).map(|it| it.name().into()).collect(),
        failures,
    }
}

/// Explains why this host is locked.
pub fn awaited() -> String {
    let report = SealReport::read();
    report.map_or_else(|_| "casemate-unseal.service has not run".into(), |it| it.awaited())
}
