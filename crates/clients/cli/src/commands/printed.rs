//! Tests that every command of this program that any message prints runs as printed.

#[path = "../../../../../tests/support/printed_commands.rs"]
mod printed_commands;

use self::printed_commands::{Needs, assert_all_run, commands, commands_in, fault};
use super::{Cli, ConfigureTool};

const NEEDS: &Needs = &[
    ("configure", &["-a", "--cluster-id", "--hsm-ca-cert"]),
    ("setup cluster", &["--cluster-id"]),
    // Only a development cluster does without the customer's key.
    ("set-join-policy", &["--customer-key"]),
    // Few key files also contain the certificate.
    ("--customer-key", &["--customer-cert"]),
];

#[test]
fn every_printed_command_runs() {
    assert_all_run::<Cli>(&["casemate", "cloudhsm-cli"], NEEDS, 100);
}

#[test]
fn every_printed_command_of_the_configure_tools_runs() {
    assert_all_run::<ConfigureTool>(&["configure-"], NEEDS, 4);
}

#[test]
fn no_message_prints_a_command_that_no_test_parses() {
    let all = commands(&["casemate-hsmd", "casemate-exporter", "casemate-init"]);
    assert!(all.is_empty(), "check these with `assert_all_run` in the program's crate: {all:#?}");
}

#[test]
fn commands_are_found_however_they_are_quoted() {
    let source = r#"
        // `casemate comment`
        "run `sudo casemate a`, 'casemate b' or: casemate c \
         --d {e}\n  casemate f && casemate g"
        <code>casemate h</code> b"casemate label" "casemate-cloud status" "/etc/casemate is"
    "#;
    let expected = ["a", "b", "c --d {e}", "f", "g", "h"].map(|it| format!("casemate {it}"));
    assert_eq!(commands_in(source, "casemate"), expected);
    assert_eq!(commands_in("`configure-{} -a IP`", "configure-"), ["configure-{} -a IP"]);
}

#[test]
fn a_command_that_cannot_be_pasted_is_found() {
    for command in [
        "casemate user",
        "casemate key share",
        "casemate key COMMAND",
        "casemate key lists --help",
        "casemate configure",
        "casemate setup cluster --address {address}",
    ] {
        assert!(fault::<Cli>(command, NEEDS).is_some(), "{command}");
    }
    for command in ["casemate user --help", "casemate user delete --username {{ a }} --role ROLE"] {
        assert_eq!(fault::<Cli>(command, NEEDS), None, "{command}");
    }
}
