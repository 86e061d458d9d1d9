//! Prints the facts of a procedure, and turns its outcome into the command's result.

use std::path::Path;

use casemate_backend::error::Result;
use casemate_procedures::report::Report;
use casemate_recovery::Operation;

use crate::shell::Shell;

pub(super) fn printer(config_file: &Path, operation: Operation) -> Report {
    let shell = Shell::of(config_file);
    Report::new(operation, move |fact| println!("{}", shell.complete(&fact)))
}

pub(super) fn run(
    config_file: &Path,
    operation: Operation,
    procedure: impl FnOnce(&Report) -> Result<()>,
) -> Result<()> {
    let report = printer(config_file, operation);
    procedure(&report)?;
    let outcome = report.finish();
    outcome.summary().inspect(|lines| println!("{lines}"));
    outcome.failure().map_or(Ok(()), |failure| Err(failure.into()))
}
