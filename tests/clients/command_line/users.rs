//! `casemate user …` and `casemate login`.

use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use casemate_tests::{Build, program};
use serde_json::{Value, json};

use crate::shell::{Outcome, Shell};

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn users_are_created_changed_and_deleted() {
    let shell = Shell::start().admin();
    let second = "--username second --role crypto-user";
    let created = shell.json(&format!("user create {second} --password secondpassword"));
    assert_eq!(created, serde_json::json!({ "username": "second", "role": "crypto-user" }));
    let users = shell.json("user list");
    let user = users["users"].as_array().unwrap().iter().find(|user| user["username"] == "second");
    assert_eq!(user.unwrap()["locked"], "false");
    assert!(shell.run("user list").done().contains("second (crypto-user)"));
    let again = shell.run(&format!("user create {second} --password secondpassword"));
    again.refused("a user of that name exists");
    let changed = shell.run(&format!("user change-password {second} --password anotherpassword"));
    assert!(changed.done().contains("password changed: second"));
    let login = shell.run(&format!("login {second} --password anotherpassword"));
    assert!(login.done().contains("second can log in as crypto-user"));
    let old = shell.run(&format!("login {second} --password secondpassword"));
    old.refused("the user name or the password is wrong");
    shell.run(&format!("user delete {second}")).done();
    shell.run(&format!("user delete {second}")).refused("no user of that name and role");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn an_old_password_works_until_its_overlap_is_ended() {
    let shell = Shell::start().admin();
    let app = "--username app --role crypto-user";
    let as_app =
        |password: &str, line: &str| shell.run_as("crypto-user", &format!("app:{password}"), line);
    let change = format!("user change-password {app} --password letmein-next --overlap");
    shell.run(&format!("{change} 60")).exited(2, "such as 1h");
    shell.run(&format!("{change} 31d")).refused("30 days");
    shell.run("user change-password --username admin --role admin --password letmein-next --overlap 1h").refused("an admin's password");
    assert!(as_app("letmein-app", &format!("{change} 1h")).done().contains("stay valid until 2"));
    shell.run(&format!("{change} 2h")).refused("user end-overlap");
    assert!(shell.json("user list")["users"][1]["old-password-until"].is_string());
    assert!(shell.run("cluster status").done().contains("an old password is still valid"));
    as_app("letmein-app", "key list").done();
    as_app("letmein-next", &format!("user end-overlap {app}")).done();
    as_app("letmein-app", "key list").refused("the password is wrong");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn user_errors_name_their_cause() {
    let shell = Shell::start().admin();
    shell.run("user delete --username admin --role admin").refused("the last admin");
    let short = shell.run("user create --username third --role crypto-user --password short");
    short.refused("8 to 128 bytes");
    let name = shell.run("user create --username UPPER! --role crypto-user --password longenough");
    name.refused("a user name must have 1 to 31");
    let generate = shell.run("key generate-symmetric aes --label x --key-length-bytes 32");
    generate.refused("role may not do this");
    let app = |line: &str| shell.run_as("crypto-user", "app:letmein-app", line);
    app("user create --username third --role crypto-user --password longenough").refused("role");
    assert!(app("user list").done().contains("admin (admin)"));
    let own = "user change-password --username app --role crypto-user --password letmein-next";
    app(own).done();
    shell.run_as("crypto-user", "CU:app:letmein-next", "key list").done();
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn invalid_or_missing_login_variables_are_reported() {
    let shell = Shell::start();
    shell.run_as("nobody", "app:letmein-app", "key list").exited(2, "CASEMATE_ROLE is nobody");
    shell.run_as("crypto-user", "letmein-app", "key list").exited(2, "user:password");
    shell.run_as("admin", "app:letmein-app", "user list").refused("is wrong");
    let config = shell.cluster.config_path().display().to_string();
    let environment = [("CASEMATE_CONFIG", config.as_str())];
    let run = |line: &str| {
        let arguments: Vec<_> = line.split_whitespace().collect();
        crate::shell::casemate(shell.cluster.work(), &environment, &arguments)
    };
    run("key list").exited(2, "CASEMATE_ROLE is not set");
}

/// Waits until the program under `script` has turned off its terminal's echo.
fn wait_until_echo_is_off(script: u32) {
    let start = Instant::now();
    let echo_is_off = || {
        let children = std::fs::read_to_string(format!("/proc/{script}/task/{script}/children"));
        let child = children.ok()?.split_whitespace().next()?.to_owned();
        let terminal = std::fs::read_link(format!("/proc/{child}/fd/0")).ok()?;
        let stty = Command::new("stty").arg("-F").arg(terminal).arg("-a").output().ok()?;
        let words = String::from_utf8(stty.stdout).ok()?;
        words.split_whitespace().any(|word| word == "-echo").then_some(())
    };
    while echo_is_off().is_none() {
        assert!(start.elapsed() < Duration::from_secs(30), "the terminal still echoes");
    }
}

/// Runs `casemate` on a terminal, and answers each password prompt with the next line of `typed`.
fn on_a_terminal(shell: &Shell, line: &str, typed: &[&str]) -> (Option<i32>, String) {
    let casemate = program(Build::Plain, "casemate");
    let command = format!("{} {line}", casemate.display());
    let mut script = Command::new("script");
    script.args(["--quiet", "--return", "--command", &command, "/dev/null"]);
    script.env("CASEMATE_CONFIG", shell.cluster.config_path());
    script.envs([("CASEMATE_ROLE", "admin"), ("CASEMATE_PIN", "admin:letmein-admin")]);
    let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut input, mut output) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
    let mut outcome = String::new();
    for answer in typed {
        let prompts = outcome.matches("password:").count();
        while outcome.matches("password:").count() == prompts {
            let mut byte = [0];
            assert_eq!(output.read(&mut byte).unwrap(), 1, "no password prompt: {outcome}");
            outcome.push(char::from(byte[0]));
        }
        wait_until_echo_is_off(child.id());
        writeln!(input, "{answer}").unwrap();
    }
    output.read_to_string(&mut outcome).unwrap();
    (child.wait().unwrap().code(), outcome)
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn password_prompt_does_not_echo() {
    let shell = Shell::start();
    let login = "login --username app --role crypto-user";
    let (code, outcome) = on_a_terminal(&shell, login, &["letmein-app"]);
    assert_eq!(code, Some(0), "{outcome}");
    assert!(outcome.contains("Enter password:") && !outcome.contains("letmein-app"), "{outcome}");
    let create = "user create --username typed --role crypto-user";
    let (code, outcome) = on_a_terminal(&shell, create, &["letmein-one", "letmein-two"]);
    assert!(code == Some(1) && outcome.contains("the two passwords differ"), "{outcome}");
    let (code, outcome) = on_a_terminal(&shell, create, &["letmein-one", "letmein-one"]);
    assert!(code == Some(0) && outcome.contains("created: typed"), "{outcome}");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn a_command_that_cannot_succeed_does_not_prompt() {
    let shell = Shell::start();
    for (line, cause) in [
        ("user create --username app --role crypto-user", "exists"),
        ("user change-password --username nobody --role crypto-user", "no user of that name"),
        ("cluster activate", "already activ"),
    ] {
        let (code, outcome) = on_a_terminal(&shell, line, &[]);
        assert!(code == Some(1) && outcome.contains(cause), "{outcome}");
        assert!(!outcome.contains("password:"), "{outcome}");
    }
    // Without a terminal, a prompt would fail with another cause.
    for line in ["create --username bob", "change-password --username bob"] {
        let line = format!("user {line} --role crypto-user");
        shell.run(&line).refused("the user's role may not do this");
        shell.run_as("admin", "admin:wrong-password", &line).refused("the password is wrong");
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn waiting_for_the_cluster_is_shown_only_on_a_terminal() {
    let shell = Shell::start();
    shell.cluster.dev(&["kill", "1"]).unwrap();
    let config = shell.cluster.config_path();
    let mut text = std::fs::read_to_string(&config).unwrap();
    text.push_str("[client]\ndeadline_ms = 1500\n");
    std::fs::write(&config, text).unwrap();
    let (code, outcome) = on_a_terminal(&shell, "user list", &[]);
    assert!(code == Some(1) && outcome.contains("waiting for the cluster"), "{outcome}");
    // Without a terminal there is no progress message.
    let outcome = shell.run("user list");
    assert!(outcome.code == Some(1) && !outcome.error.contains("waiting"), "{outcome:?}");
    assert!(outcome.error.contains("hint: `casemate doctor`"), "{outcome:?}");
}

fn read_json(shell: &Shell, name: &str) -> Value {
    serde_json::from_slice(&std::fs::read(shell.file(name)).unwrap()).unwrap()
}

/// Signs a token as AWS's guide does, with OpenSSL alone.
fn openssl_signature(shell: &Shell, key: &str, token: &Value) -> String {
    shell.write("token.b64", token.as_str().unwrap().as_bytes());
    shell.openssl("base64 -d -A -in token.b64 -out token.bin");
    let form = if key == "ed25519" { "-rawin" } else { "-pkeyopt digest:sha256" };
    shell.openssl(&format!("pkeyutl -sign -inkey {key}.key {form} -in token.bin -out token.sig"));
    String::from_utf8(shell.openssl("base64 -in token.sig")).unwrap()
}

/// Fills in the signature of a registration or login token.
fn sign_own_token(shell: &Shell, key: &str, name: &str) {
    let mut file = read_json(shell, name);
    let signature = openssl_signature(shell, key, &file["tokens"][0]["unsigned"]);
    file["tokens"][0]["signed"] = signature.into();
    shell.write(name, file.to_string().as_bytes());
}

/// Runs a command that writes `token.json`, and answers its prompt with the signed file.
fn signing_when_prompted(shell: &Shell, key: &str, line: &str, further_input: &str) -> Outcome {
    let mut command = Command::new(program(Build::Plain, "casemate"));
    command.args(line.split_whitespace()).current_dir(shell.cluster.work());
    command.env("CASEMATE_CONFIG", shell.cluster.config_path());
    command.envs([("CASEMATE_ROLE", "admin"), ("CASEMATE_PIN", "admin:letmein-admin")]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut prompt = [0; 28];
    child.stderr.as_mut().unwrap().read_exact(&mut prompt).unwrap();
    assert_eq!(String::from_utf8_lossy(&prompt), "Enter signed token file path");
    sign_own_token(shell, key, "token.json");
    write!(child.stdin.take().unwrap(), "token.json\n{further_input}").unwrap();
    child.wait_with_output().unwrap().into()
}

fn check_second_factor(shell: &Shell) {
    let admin = "--username admin --role admin";
    let register = format!("user change-mfa token-sign {admin} --token token.json");
    assert_eq!(signing_when_prompted(shell, "rsa", &register, "rsa.pub\n").code, Some(0));
    shell.run("user list").refused("the user has a second factor");
    let login = format!("login {admin} --password letmein-admin mfa-token-sign --token token.json");
    assert!(signing_when_prompted(shell, "rsa", &login, "").out.contains("can log in as admin"));
    signing_when_prompted(shell, "ec", &login, "")
        .refused("not signed by the user's second factor");
    let other = |line: &str| shell.run_as("admin", "ec:an-approver", line).done();
    assert!(other("user list").contains("admin (admin, MFA)"));
    other(&format!("user change-mfa token-sign {admin} --deregister"));
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn tokens_signed_by_openssl_approve_commands_and_logins() {
    let shell = Shell::start().admin();
    let approvers =
        [("rsa", "RSA"), ("ec", "EC -pkeyopt ec_paramgen_curve:P-384"), ("ed25519", "ED25519")];
    for (name, algorithm) in approvers {
        shell.openssl(&format!("genpkey -algorithm {algorithm} -out {name}.key"));
        shell.openssl(&format!("pkey -in {name}.key -pubout -out {name}.pub"));
        shell
            .run(&format!("user create --username {name} --role admin --password an-approver"))
            .done();
        let run = |line: &str| shell.run_as("admin", &format!("{name}:an-approver"), line);
        run("quorum token-sign generate --service registration --token own.json").done();
        let register = format!(
            "user change-quorum token-sign register --public-key {name}.pub --signed-token own.json"
        );
        run(&register).refused("not signed by the key being registered");
        sign_own_token(&shell, name, "own.json");
        run(&register).done();
    }
    check_second_factor(&shell);
    let users = shell.json("user list");
    let rsa = users["users"].as_array().unwrap().iter().find(|user| user["username"] == "rsa");
    assert_eq!(rsa.unwrap()["quorum"], json!([{ "strategy": "token-sign", "status": "enabled" }]));

    shell
        .run("quorum token-sign set-quorum-value --service user --value 4")
        .refused("Invalid quorum value");
    shell.run("quorum token-sign set-timeout --generated 5").refused("60 to 604,800 seconds");
    shell.run("quorum token-sign set-timeout --generated 3600").done();
    assert_eq!(shell.json("quorum token-sign list-timeouts")["generated"], 3600);
    shell
        .run("quorum token-sign set-quorum-value --service user --value 3")
        .exited(0, "backups");
    let values = shell.json("quorum token-sign list-quorum-values");
    assert_eq!(values, json!({ "user": 3, "quorum": 1, "cluster": 1 }));
    let delete = "user delete --username app --role crypto-user";
    shell.run(delete).refused("Quorum approval is required for this operation");
    let generated = shell.json("quorum token-sign generate --service user --token user.json");
    assert_eq!(generated, json!({ "path": "user.json" }));
    assert_eq!(shell.json("quorum token-sign list")["tokens"][0]["approvals-required"], 3);

    let mut file = read_json(&shell, "user.json");
    for (name, _) in approvers {
        shell.run(&format!("{delete} --approval user.json")).refused("this operation needs 3");
        let signature = openssl_signature(&shell, name, &file["token"]);
        let entry = json!({ "username": name, "role": "admin", "signature": signature });
        file["signatures"].as_array_mut().unwrap().push(entry);
        shell.write("user.json", file.to_string().as_bytes());
    }
    shell.run(&format!("{delete} --approval user.json")).done();
    shell.run("quorum token-sign generate --service cluster --token unused.json").done();
    shell.run("quorum token-sign delete --scope all").done();
    assert_eq!(shell.json("quorum token-sign list"), json!({ "tokens": [] }));
}
