//! `casemate audit …`: an export contains every write, and a modified export does not verify.

use std::path::Path;

use casemate_tests::ADMIN_PASSWORD;
use serde_json::{Value, json};

use crate::shell::Shell;

fn lines(file: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(file).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The operation, user, target and error code of each entry.
fn entries(file: &Path) -> Vec<(String, String, String, u64)> {
    let text = |line: &Value, name: &str| line[name].as_str().unwrap_or_default().to_owned();
    let entries = lines(file).into_iter().filter(|line| line.get("number").is_some());
    let entry = |line: Value| {
        let error = line["error_code"].as_u64().unwrap();
        (text(&line, "operation"), text(&line, "user"), text(&line, "target"), error)
    };
    entries.map(entry).collect()
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn every_write_is_logged_and_exports_are_incremental() {
    let shell = Shell::start().admin();
    let file = shell.cluster.work().join("audit.jsonl");
    let first = shell.json("audit export audit.jsonl");
    assert_eq!(first["first"], json!(1));
    assert_eq!(entries(&file)[0].0, "create-cluster");

    shell
        .run("user create --username second --role crypto-user --password secondpassword")
        .done();
    let app = |line: &str| shell.run_as("crypto-user", "app:letmein-app", line).done();
    let generated = app("key generate-symmetric aes --label payroll --key-length-bytes 32");
    let key = generated.trim().strip_prefix("generated key ").unwrap().to_owned();
    app(&format!("key delete --filter key-reference={key}"));
    shell
        .run("login --username app --role crypto-user --password letmein-wrong")
        .refused("wrong");
    shell.run("cluster settings --majority strict").done();
    shell.run("user delete --username second --role crypto-user").done();

    let second = shell.json("audit export audit.jsonl");
    let new = second["last"].as_u64().unwrap() - first["last"].as_u64().unwrap();
    assert_eq!(second["new"], json!(new));
    let all = entries(&file);
    assert_eq!(all.len(), usize::try_from(second["last"].as_u64().unwrap()).unwrap());
    let since = &all[all.len() - usize::try_from(new).unwrap()..];
    let labelled = format!("{key} payroll");
    for (operation, user, target) in [
        ("create-user", "admin", "crypto-user:second"),
        ("create-object", "app", labelled.as_str()),
        ("delete-object", "app", labelled.as_str()),
        ("change-settings", "admin", "majority strict"),
        ("delete-user", "admin", "crypto-user:second"),
    ] {
        let wanted = (operation.to_owned(), user.to_owned(), target.to_owned(), 0);
        assert!(since.contains(&wanted), "{wanted:?} is not in {since:?}");
    }
    assert!(shell.run("audit verify audit.jsonl").done().contains("signed by the cluster"));
    let status = shell.json("cluster status");
    assert!(status["audit-entries"].as_u64() >= second["last"].as_u64());
    shell
        .run_as("crypto-user", "app:letmein-app", "audit export x.jsonl")
        .refused("role may not");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn modified_or_foreign_export_is_refused() {
    let shell = Shell::start().admin();
    let work = shell.cluster.work();
    shell.run("audit export audit.jsonl").done();
    let original = std::fs::read_to_string(work.join("audit.jsonl")).unwrap();
    let lines: Vec<&str> = original.lines().collect();
    let verify = |name: &str, lines: &[&str], cause: &str| {
        std::fs::write(work.join(name), format!("{}\n", lines.join("\n"))).unwrap();
        shell.run(&format!("audit verify {name}")).refused(cause);
    };
    let head = lines.len() - 1;
    verify("left-out", &[&lines[..2], &lines[3..]].concat(), "entry 3 is missing");
    verify("without-head", &lines[..head], "the content after entry");
    verify("no-log", &["{}"], "line 1 is not an audit log record");
    let altered = original.replacen("crypto-user:app", "crypto-user:eve", 1);
    verify("altered", &altered.lines().collect::<Vec<_>>(), "one was changed");
    let later = lines[1].replace("T", "t");
    verify("another-time", &[lines[0], &later], "line 2 is not an audit log record");

    // A crash can leave entries without their signed head. The next export rewrites them.
    std::fs::write(work.join("cut"), &original[..original.len() - 20]).unwrap();
    shell.run("audit verify cut").refused("is not signed");
    shell.run("audit export cut").done();
    shell.run("audit verify cut").done();

    let other = Shell::start().admin();
    let path = work.join("audit.jsonl").display().to_string();
    other.run(&format!("audit verify {path}")).refused("not signed by this cluster");
    other.run(&format!("audit export {path}")).refused("not signed by this cluster");
    assert_eq!(
        std::fs::read_to_string(&path).unwrap(),
        original,
        "a refused export must not change the file"
    );
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn key_use_has_its_own_log() {
    let shell = Shell::start();
    let admin = |line: &str| shell.run_as("admin", &format!("admin:{ADMIN_PASSWORD}"), line);
    assert!(admin("audit export --key-use uses.jsonl").done().contains("no entries, 0 new"));
    assert!(admin("cluster settings --audit-key-use on").done().contains("audit of key use: on"));
    shell.write("message", b"a message");
    let key = "ec --curve prime256v1 --public-label ca --private-label ca";
    shell.run(&format!("key generate-asymmetric-pair {key}")).done();
    for _ in 0..3 {
        shell.run("crypto sign ecdsa --key-filter attr.label=ca --data-path message").done();
    }
    // A graceful shutdown logs the uses that the HSM has counted.
    shell.cluster.dev(&["down"]).unwrap();
    shell.cluster.up(&[]).unwrap();
    admin("audit export --key-use uses.jsonl").done();
    assert!(admin("audit verify uses.jsonl").done().contains("signed by the cluster"));
    let lines = lines(&shell.file("uses.jsonl"));
    let signatures: Vec<&Value> = lines.iter().filter(|line| line["operation"] == "sign").collect();
    let uses = signatures.iter().map(|line| line["uses"].as_u64().unwrap());
    assert_eq!(uses.sum::<u64>(), 3, "{lines:?}");
    for line in signatures {
        let fields = [&line["user"], &line["mechanism"], &line["source"]];
        assert_eq!(fields, ["app", "CKM_ECDSA_SHA256", "127.0.0.1"], "{line}");
        assert!(line["target"].as_str().unwrap().ends_with(" ca"), "{line}");
    }
    admin("audit export uses.jsonl").refused("export changes to a separate file");
    let text = std::fs::read_to_string(shell.file("uses.jsonl")).unwrap();
    shell.write("more.jsonl", text.replacen("\"uses\":", "\"uses\":9", 1).as_bytes());
    admin("audit verify more.jsonl").refused("one was changed");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn logins_have_their_own_log_and_status_counts_unexported_entries() {
    let shell = Shell::start().admin();
    shell.run_as("crypto-user", "app:letmein-app", "key list").done();
    let management = || shell.json("cluster status")["audit-logs"][0].clone();
    let before = management();
    assert!(before["unexported"] == before["entries"] && before["unexported"].as_u64() > Some(0));
    shell.run("audit export audit.jsonl").done();
    shell.run("audit export --logins audit.jsonl").refused("separate file");
    for _ in 0..2 {
        shell.run("audit export --logins logins.jsonl").done();
    }
    shell.run("audit export logins.jsonl").refused("different log");
    shell.run("audit verify logins.jsonl").done();
    let logins = entries(&shell.cluster.work().join("logins.jsonl"));
    for (operation, user, target) in
        [("accept-password", "", "crypto-user:app"), ("log-out", "app", "")]
    {
        let wanted = (operation.to_owned(), user.to_owned(), target.to_owned(), 0);
        assert!(logins.contains(&wanted), "{wanted:?} is not in {logins:?}");
    }
    let after = management();
    assert_eq!((&after["entries"], &after["unexported"]), (&before["entries"], &json!(0)));
}
