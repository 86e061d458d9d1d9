//! Asks the operator a question that has the answers yes and no.

use std::io::{IsTerminal as _, Write as _, stderr, stdin};

use casemate_installation::error::Result;
use casemate_installation::report::Report;

/// Returns whether the answer is yes, or `None` if there is no terminal.
pub(crate) fn ask(question: &str, report: &Report) -> Result<Option<bool>> {
    if !stdin().is_terminal() {
        return Ok(None);
    }

    let mut answer = String::new();
    let mut read = Ok(0);
    report.progress.above(|| {
        read = write!(stderr(), "{question} [y/N] ").and_then(|()| stdin().read_line(&mut answer));
    });
    read?;
    Ok(Some(matches!(answer.trim(), "y" | "yes")))
}
