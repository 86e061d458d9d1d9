//! Warnings about quorums and second factors, and commands whose several steps take one approval.

use casemate_tests::{ADMIN_PASSWORD, USER_PASSWORD};

use crate::controls::{add_cluster, start_clone};
use crate::shell::{Outcome, Shell, casemate};

const PASSWORD: &str = "an-approver";

/// Creates a user, who registers the key `NAME.key` for approvals.
fn approver(shell: &Shell, name: &str, role: &str) {
    shell
        .run(&format!("user create --username {name} --role {role} --password {PASSWORD}"))
        .done();
    register(shell, name, role, PASSWORD, "change-quorum token-sign register").done();
}

fn register(shell: &Shell, name: &str, role: &str, password: &str, command: &str) -> Outcome {
    let run = |line: &str| shell.run_as(role, &format!("{name}:{password}"), line);
    shell.openssl(&format!("genpkey -algorithm ED25519 -out {name}.key"));
    shell.openssl(&format!("pkey -in {name}.key -pubout -out {name}.pub"));
    run("quorum token-sign generate --service registration --token own.json").done();
    run(&format!("quorum token-sign sign --token own.json --key {name}.key")).done();
    run(&format!("user {command} --public-key {name}.pub --signed-token own.json"))
}

fn sign(shell: &Shell, token: &str, approvers: [&str; 2]) {
    for name in approvers {
        let key = format!("--username {name} --key {name}.key");
        shell.run(&format!("quorum token-sign sign --token {token} {key}")).done();
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn only_the_only_admin_is_warned_about_a_second_factor() {
    let shell = Shell::start().admin();
    let enable = |name, role, password| {
        let command = format!("change-mfa token-sign --username {name} --role {role}");
        register(&shell, name, role, password, &command)
    };
    enable("app", "crypto-user", USER_PASSWORD).done();
    // The warning comes before the change, which this file prevents.
    shell
        .run("user change-mfa token-sign --username admin --role admin --signed-token missing")
        .refused("warning: admin is the only admin");
    approver(&shell, "second", "admin");
    enable("admin", "admin", ADMIN_PASSWORD).done();
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn replication_takes_one_bound_approval_in_each_cluster() {
    let shell = Shell::start().admin();
    let approvers = ["second", "third"];
    approvers.iter().for_each(|name| approver(&shell, name, "admin"));
    let clone = start_clone(&shell);
    add_cluster(&shell, "source", &shell.cluster);
    add_cluster(&shell, "clone", &clone);
    shell
        .run(&format!("user create --username late --role crypto-user --password {PASSWORD}"))
        .done();
    for cluster in ["source", "clone"] {
        let set = "quorum token-sign set-quorum-value --service user --value 2 --cluster-id";
        let outcome = shell.run(&format!("{set} {cluster}"));
        assert!(outcome.error.contains("each has a veto"), "{outcome:?}");
        outcome.exited(0, "backups made until now lack this quorum");
    }
    let config = shell.cluster.config_path().display().to_string();
    let pin = format!("admin:{ADMIN_PASSWORD}");
    let environment = [
        ("CASEMATE_CONFIG", config.as_str()),
        ("CASEMATE_ROLE", "admin"),
        ("CASEMATE_PIN", &pin),
        ("DESTINATION_CASEMATE_ROLE", "admin"),
        ("DESTINATION_CASEMATE_PIN", &pin),
    ];
    let run = |line: &str| {
        casemate(shell.cluster.work(), &environment, &line.split(' ').collect::<Vec<_>>())
    };
    let mut line = "user replicate --username late --role crypto-user --source-cluster-id source --destination-cluster-id clone".to_owned();
    for token in ["export.json", "import.json"] {
        run(&format!("{line} --request-approval {token}")).refused(&format!("have {token} signed"));
        sign(&shell, token, approvers);
        line = format!("{line} --approval {token}");
    }
    run(&line).done();
    assert!(shell.run("user list --cluster-id clone").done().contains("late"));
    run(&line).refused("quorum token");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn one_approval_unwraps_a_key_on_any_curve() {
    let shell = Shell::start().admin();
    let approvers = ["alice", "bob"];
    approvers.iter().for_each(|name| approver(&shell, name, "crypto-user"));
    let run = |line: &str| shell.run_as("crypto-user", &format!("alice:{PASSWORD}"), line);
    let approved = |line: &str| {
        run(&format!("{line} --request-approval token.json")).refused("approval is required");
        sign(&shell, "token.json", approvers);
        run(&format!("{line} --approval token.json")).done();
    };
    run("key generate-symmetric aes --label kek --key-length-bytes 32 --attributes wrap=true unwrap=true --share-crypto-users bob --manage-key-quorum-value 2").done();
    for curve in ["ed25519", "secp384r1"] {
        run(&format!("key generate-asymmetric-pair ec --curve {curve} --public-label public --private-label {curve} --private-attributes extractable=true")).done();
        approved(&format!(
            "key wrap aes-pkcs5-pad --payload-filter attr.label={curve} --wrapping-filter attr.label=kek --path {curve}"
        ));
        approved(&format!(
            "key unwrap aes-pkcs5-pad --filter attr.label=kek --data-path {curve} --key-type-class ec-private --label {curve}-copy"
        ));
    }
    let sign =
        |label| run(&format!("crypto sign ed25519 --key-filter attr.label={label} --data YQ=="));
    assert_eq!(sign("ed25519-copy").done(), sign("ed25519").done());
}
