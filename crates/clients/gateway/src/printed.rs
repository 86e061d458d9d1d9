//! Tests that every command of this program that any message prints runs as printed.

#[path = "../../../../tests/support/printed_commands.rs"]
mod printed_commands;

#[test]
fn every_printed_command_runs() {
    let needs: &printed_commands::Needs = &[("issue", &["--host", "--client"])];
    printed_commands::assert_all_run::<crate::Command>(&["casemate-gateway"], needs, 4);
}
