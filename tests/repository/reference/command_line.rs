//! The help of every command of every program.

use std::fmt::Write as _;
use std::process::Command;

use casemate_tests::{Build, program};

fn help(path: &[String]) -> String {
    let mut command = Command::new(program(Build::Plain, &path[0]));
    // Help shows the values of variables, and wraps at the terminal's width.
    command.env_clear().env("COLUMNS", "100");
    let output = command.args(&path[1..]).arg("--help").output().unwrap();
    assert!(output.status.success(), "{path:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn subcommands(help: &str) -> Vec<String> {
    let lines = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let lines = lines.take_while(|line| !line.is_empty());
    let names = lines.filter(|line| line.starts_with("  ") && !line.starts_with("   "));
    let names = names.filter_map(|line| line.split_whitespace().next());
    names.filter(|name| *name != "help").map(ToOwned::to_owned).collect()
}

fn walk(path: &[String], page: &mut String) {
    let text = help(path);
    let trimmed: Vec<_> = text.lines().map(str::trim_end).collect();
    let title = path.join(" ");
    write!(page, "\n## {title}\n\n```text\n{}\n```\n", trimmed.join("\n").trim_end()).unwrap();
    for name in subcommands(&text) {
        let path: Vec<_> = path.iter().cloned().chain([name]).collect();
        walk(&path, page);
    }
}

fn check(name: &str, introduction: &str, programs: &[&str]) {
    let mut page =
        format!("{introduction}\nExit codes are in [their own page](../operate/exit-codes.md).\n");
    for program in programs {
        walk(&[(*program).to_owned()], &mut page);
    }
    crate::reference::check(name, &page);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn command_line_page_is_current() {
    let introduction = "# Command line\n\nThe help of every command of `casemate`. `casemate man --directory DIR` writes the same as manual pages, and\n`casemate completions SHELL` writes a completion script.";
    check("command-line.md", introduction, &["casemate"]);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn cloud_commands_page_is_current() {
    let introduction = "# The cloud's commands\n\nThe help of every command of `casemate-cloud`.";
    check("cloud-commands.md", introduction, &["casemate-cloud"]);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn server_commands_page_is_current() {
    let introduction = "# The daemon, the gateway and the exporter\n\nThe help of each program.";
    let programs = ["casemate-hsmd", "casemate-gateway", "casemate-exporter"];
    check("server-commands.md", introduction, &programs);
}
