//! Prints the facts of a procedure, and turns its outcome into the command's result.

use casemate_recovery::Operation;

use crate::error::Result;
use crate::recovery::report::Report;

pub(super) fn printer(operation: Operation) -> Report {
    Report::new(operation, |fact| println!("{fact}"))
}

pub(super) fn run(
    operation: Operation,
    procedure: impl FnOnce(&Report) -> Result<()>,
) -> Result<()> {
    let report = printer(operation);
    procedure(&report)?;
    report.outcome().summary().inspect(|lines| println!("{lines}"));
    report.outcome().failure().map_or(Ok(()), |failure| Err(failure.into()))
}
