//! `casemate cluster self-test`, and the last results in `cluster status`.

use std::collections::BTreeMap;

use casemate_sdk::admin::{HsmId, LastSelfTest, SelfTest};
use serde_json::{Value, json};
use time::OffsetDateTime;

use crate::context::Context;
use crate::error::Result;

pub(super) fn run(context: &Context) -> Result {
    let (mut lines, mut data, mut all_passed) = (Vec::new(), Vec::new(), true);
    for SelfTest { hsm, zone, results, .. } in context.anonymous()?.self_test()? {
        let outcome = results.map_err(|error| format!("not tested: {error}")).and_then(passed);
        all_passed &= outcome.is_ok();
        data.push(json!({ "hsm-id": hsm.to_string(), "zone": zone, "passed": outcome.as_ref().ok(), "error": outcome.as_ref().err() }));
        let outcome = outcome
            .map_or_else(|cause| cause, |names| format!("{} self-tests passed", names.len()));
        lines.push(format!("{hsm}, zone {zone}: {outcome}"));
    }
    let (text, data) = (lines.join("\n"), json!({ "hsms": data }));
    if !all_passed {
        return Err(context.output.failed_result(&text, data));
    }
    context.output.result(&text, data);
    Ok(())
}

/// Sums up the last results, with the time of the oldest.
pub(super) fn summary(results: &BTreeMap<HsmId, LastSelfTest>) -> Option<String> {
    let oldest = results.values().map(|last| last.time).min()?;
    let oldest = OffsetDateTime::from_unix_timestamp(oldest.try_into().ok()?).ok()?;
    let count = |is: fn(&LastSelfTest) -> bool| results.values().filter(|last| is(last)).count();
    let outcome = match count(|last| last.failed.is_some()) {
        0 => format!("passed on {}", results.len()),
        failed => format!("FAILED on {failed} of {}", results.len()),
    };
    let integrity = match count(|last| !last.integrity_checked) {
        0 => "including integrity".to_owned(),
        unchecked => format!("integrity not checked on {unchecked}"),
    };
    let (date, hour, minute) = (oldest.date(), oldest.hour(), oldest.minute());
    Some(format!("{outcome}, oldest run {date} {hour:02}:{minute:02} UTC, {integrity}"))
}

pub(super) fn last_data(last: &LastSelfTest) -> Value {
    json!({
        "time": last.time, "passed": last.failed.is_none(), "failed": last.failed,
        "integrity-checked": last.integrity_checked,
    })
}

/// Returns the algorithms' names if all passed.
fn passed(results: Vec<(String, bool)>) -> Result<Vec<String>, String> {
    let failures: Vec<_> = results.iter().filter(|it| !it.1).map(|it| it.0.as_str()).collect();
    if failures.is_empty() {
        return Ok(results.into_iter().map(|(name, _)| name).collect());
    }
    Err(format!("FAILED {}; it serves no keys until it is restarted", failures.join(", ")))
}
