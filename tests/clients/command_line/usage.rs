//! What all commands share: help, exit codes, JSON, completion and manual pages.

use std::path::Path;
use std::time::{Duration, Instant};

use casemate_tests::Shim;

use crate::shell::{Shell, casemate};

fn run(line: &str) -> crate::shell::Outcome {
    let directory = tempfile::tempdir().unwrap();
    let arguments: Vec<_> = line.split_whitespace().collect();
    casemate(directory.path(), &[], &arguments)
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn usage_errors_exit_with_2_and_failures_with_1() {
    run("key").exited(2, "Usage");
    run("no-such-command").exited(2, "unrecognized");
    run("cluster status --colour").exited(2, "--colour");
    run("dev up --hsms 28 --witness").exited(2, "a cluster has 1 to 28 HSMs, and a witness");
    let outcome = run("cluster status");
    assert_eq!(outcome.code, Some(1));
    let mut lines = outcome.error.lines();
    assert!(lines.next().unwrap().starts_with("casemate: no configuration: set CASEMATE_CONFIG"));
    assert!(lines.next().unwrap().starts_with("hint: `casemate dev up`"));
    assert_eq!(lines.next(), None);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn errors_are_json_with_the_json_option() {
    let outcome = run("--json cluster status");
    assert_eq!(outcome.code, Some(1));
    assert!(outcome.out.starts_with("{\"error_code\":1,\"data\":\""), "{}", outcome.out);
    let value: serde_json::Value = serde_json::from_str(&outcome.out).unwrap();
    assert_eq!(value["error_code"], 1);
    assert!(value["data"].as_str().unwrap().contains("no configuration"));
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn cluster_id_must_match_the_configuration() {
    let shell = Shell::start();
    let id = shell.json("cluster status")["cluster-id"].as_str().unwrap().to_owned();
    shell.run(&format!("--cluster-id {id} key list")).done();
    shell.run(&format!("key list --cluster-id {id}")).done();
    let other = shell.run("key list --cluster-id cluster-aaaaaaaaaaaaaaaa");
    other.refused(&format!("the configuration is for {id}, not for cluster-aaaaaaaaaaaaaaaa"));
}

/// A DNS lookup then blocks for a minute, and cannot be cancelled.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn unresponsive_dns_server_delays_no_command_past_its_deadline() {
    let shell = Shell::start();
    let config = std::fs::read_to_string(shell.cluster.config_path()).unwrap();
    let named = shell.cluster.config_path().with_file_name("named.toml");
    std::fs::write(&named, config.replace(&shell.cluster.address(), "hsm.invalid:2223")).unwrap();
    let shim = Shim::build(shell.cluster.work()).unwrap();
    shim.silence_name_servers().unwrap();
    let named = named.display().to_string();
    let environment = [&shim.environment()[..], &[("CASEMATE_CONFIG", named.as_str())]].concat();
    let start = Instant::now();
    let outcome = casemate(shell.cluster.work(), &environment, &["cluster", "status"]);
    outcome.refused("hsm.invalid:2223 cannot be reached: no name server answers");
    assert!(start.elapsed() < Duration::from_secs(15), "{:?}", start.elapsed());
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn shells_complete_every_command() {
    for shell in ["bash", "zsh", "fish"] {
        let script = run(&format!("completions {shell}")).done();
        for word in ["generate-asymmetric-pair", "change-password", "verify-csr", "wipe"] {
            assert!(script.contains(word), "{shell} completes {word}");
        }
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn every_command_has_a_manual_page() {
    let directory = tempfile::tempdir().unwrap();
    let pages = directory.path().join("man").display().to_string();
    casemate(directory.path(), &[], &["man", "--directory", &pages]).done();
    let has = |name: &str| {
        let text = std::fs::read_to_string(Path::new(&pages).join(name)).expect(name);
        assert!(text.contains(".SH SYNOPSIS") || text.contains("SYNOPSIS"), "{name}");
        text
    };
    assert!(has("casemate.1").contains("casemate"));
    for name in ["dev-up", "cluster-activate", "login", "user-create", "key-import-pem", "key-list"]
    {
        has(&format!("casemate-{name}.1"));
    }
    assert!(has("casemate-crypto-sign.1").contains("key\\-filter"));
    assert!(run("man").done().contains("casemate"));
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn help_explains_every_argument() {
    fn walk(path: &mut Vec<String>, commands: &mut usize) {
        let mut line = path.clone();
        line.push("--help".to_owned());
        let text = run(&line.join(" ")).done();
        *commands += 1;
        let mut section = "";
        let mut subcommands = Vec::new();
        let lines: Vec<_> = text.lines().collect();
        for (number, line) in lines.iter().enumerate() {
            if !line.starts_with(' ') {
                section = line.trim_end_matches(':');
            } else if section == "Commands" {
                let name = line.split_whitespace().next().unwrap_or("help");
                let named = line.starts_with("  ") && !line.starts_with("   ");
                if named && name != "help" {
                    subcommands.push(name.to_owned());
                    assert!(
                        line.split_whitespace().count() > 1,
                        "{path:?}: {name} is not explained"
                    );
                }
            } else if line.trim_start().starts_with("--") || line.trim_start().starts_with('<') {
                let explained = line.trim().split("  ").count() > 1
                    || lines.get(number + 1).is_some_and(|next| next.starts_with("          "));
                assert!(explained, "{path:?}: `{}` is not explained", line.trim());
            }
        }
        for name in subcommands {
            path.push(name);
            walk(path, commands);
            path.pop();
        }
    }
    let mut commands = 0;
    walk(&mut Vec::new(), &mut commands);
    assert!(commands > 30, "only {commands} commands were found");
}
