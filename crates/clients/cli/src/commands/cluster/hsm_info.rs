//! `casemate cluster hsm-info`.

use casemate_sdk::admin::Member;
use serde_json::{Value, json};

use crate::context::Context;
use crate::error::Result;

/// The software's version stands in for the firmware's. There is no hardware version.
fn describe(hsm: &Member, fips_mode: bool) -> Value {
    let part = |index| hsm.version.splitn(3, '.').nth(index).unwrap_or("0");
    json!({
        "vendor": "Casemate",
        "model": "casemate-hsmd",
        "serial-number": hsm.id.to_string(),
        "hardware-version-major": "0",
        "hardware-version-minor": "0",
        "firmware-version-major": part(0),
        "firmware-version-minor": part(1),
        "firmware-build-number": part(2),
        "firmware-id": format!("casemate-hsmd-{}", hsm.version),
        "fips-state": if fips_mode { "2 [FIPS mode]" } else { "0 [Non-FIPS mode]" },
    })
}

pub(super) fn run(context: &Context) -> Result {
    let cluster = context.anonymous()?;
    let status = context.waiting(|| cluster.status())?;
    let line = |hsm: &Member| format!("{}  {}  {}", hsm.id, hsm.version, hsm.zone);
    let hsms: Value = status.hsms().map(|hsm| describe(hsm, status.fips_mode)).collect();
    let text = Vec::from_iter(status.hsms().map(line)).join("\n");
    context.output.result(&text, json!({ "hsms": hsms }));
    Ok(())
}
