//! `casemate logout`.

use serde_json::json;

use crate::context::Context;
use crate::error::Result;

pub(super) fn run(context: &Context) -> Result {
    context.log_out()?;
    let text = "Logout successful";
    context.output.result(text, json!(text));
    Ok(())
}
