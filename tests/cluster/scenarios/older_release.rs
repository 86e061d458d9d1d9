//! Clusters that mix the previous release with this one, and upgrades and downgrades under load.

use std::process::Command;
use std::time::Duration;

use casemate_client::Client;
use casemate_protocol::Role;
use casemate_protocol::feature_levels::NEWEST;
use casemate_sdk::{Attributes, Config, Credentials, KeySpec, Search};
use casemate_tests::{Build, Cluster, USER_PASSWORD, program, until};
use serde_json::Value;

use crate::scenarios::deferred_revocations::session_key;
use crate::scenarios::load::Load;
use crate::scenarios::members::remover;
use crate::scenarios::revocation::Stopped;
use crate::scenarios::{client_for, generate_key, leader, sign, status, wait_for_convergence};

const NEW: &str = env!("CARGO_PKG_VERSION");

/// A cluster created by the previous release, and driven by this release's CLI.
fn older_cluster() -> Cluster {
    let release = program(Build::Previous, "casemate");
    assert!(
        release.exists(),
        "there is no {}: `tests/support/build-previous-release` builds it",
        release.display()
    );
    let mut cluster = Cluster::start_with(Build::Previous, &["--hsms", "3"]).unwrap();
    cluster.use_build(Build::Plain);
    cluster.become_admin();
    cluster
}

/// The version that an HSM reports for itself.
fn version(cluster: &Cluster, number: u8) -> String {
    let hsms = status(&client_for(cluster, number)).hsms;
    hsms.into_iter().find(|hsm| hsm.this).unwrap().version
}

fn user_of(cluster: &Cluster, number: u8) -> Client {
    let client = client_for(cluster, number);
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    client
}

/// Restarts an HSM. It runs the daemon of the CLI's release afterwards.
fn restart(cluster: &Cluster, number: u8) {
    cluster.dev(&["kill", &number.to_string()]).unwrap();
    cluster.dev(&["start", &number.to_string()]).unwrap();
}

/// Waits until an HSM of the previous release has stayed the leader during 50 writes through the HSM `new`.
fn older_leader(cluster: &Cluster, new: u8) -> u8 {
    let writer = user_of(cluster, new);
    let mut changes = 0;
    until("an older HSM that leads", || {
        let before = leader(cluster);
        if before == new {
            restart(cluster, new);
            return None;
        }
        for _ in 0..50 {
            changes += 1;
            generate_key(&writer, &format!("change {changes}"));
        }
        (leader(cluster) == before).then_some(before)
    })
}

/// Restarts each member with the previous release's daemon, one at a time.
fn downgrade(cluster: &Cluster) {
    let older = program(Build::Previous, "casemate-hsmd");
    cluster.dev(&["upgrade", "--daemon", &older.to_string_lossy()]).unwrap();
}

/// Raises the feature level, which the previous release lacks.
fn raise(cluster: &Cluster) {
    assert_eq!(status(&cluster.client().unwrap()).feature_level, NEWEST - 1);
    let raised = until("the raise", || cluster.casemate(&["cluster", "raise-feature-level"]).ok());
    assert!(raised.contains(&format!("the feature level is {NEWEST}")), "{raised}");
}

/// Whether an HSM has stored a snapshot in the new feature level's format. The version follows the magic.
fn has_new_snapshot(cluster: &Cluster, number: u8) -> bool {
    let data = cluster.path().join(format!("hsm-{number}/data"));
    let files = std::fs::read_dir(data).unwrap().map(|file| file.unwrap().path());
    let mut snapshots = files.filter(|file| {
        let name = file.file_name().unwrap().to_string_lossy().into_owned();
        name.strip_prefix("snapshot-").is_some_and(|index| index.len() == 16)
    });
    let version = (NEWEST + 1).to_be_bytes();
    snapshots.any(|file| std::fs::read(file).is_ok_and(|bytes| bytes.get(8..12) == Some(&version)))
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn an_older_hsm_counts_toward_the_majority_after_a_removal() {
    let cluster = older_cluster();
    restart(&cluster, 3);
    wait_for_convergence(&cluster, &[1, 2, 3]);
    assert_eq!([1, 3].map(|number| version(&cluster, number) == NEW), [false, true]);
    assert_eq!(remover(&cluster, 3, 2)(), None);
    generate_key(&user_of(&cluster, 3), "with the remaining two");
}

/// An HSM rejects a request with a field that it does not know.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn an_older_hsm_serves_a_second_login_and_a_stamped_search() {
    let cluster = older_cluster();
    let client = casemate_sdk::Client::new(Config::load(&cluster.config_path()).unwrap());
    let credentials = Credentials::new("app", USER_PASSWORD);
    client.login(&credentials).unwrap();
    client.logout().unwrap();
    client.login(&credentials).unwrap();

    client
        .generate_key(KeySpec::Aes256, Attributes::new().token(true).label("found"))
        .unwrap();
    let mut search = Search::new(Attributes::new().label("found")).with_stamp();
    assert_eq!(search.next_page(&client, 10).unwrap().len(), 1);
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_mixed_cluster_commits_each_destruction_and_logout_before_it_replies() {
    let cluster = older_cluster();
    restart(&cluster, 1);

    for number in [1, 2] {
        let client = user_of(&cluster, number);
        let key = session_key(&client);
        let before = status(&client).index;
        client.destroy(key).unwrap();
        assert!(status(&client).index > before, "HSM {number}");

        let client = user_of(&cluster, number);
        let before = status(&client).index;
        client.log_out_soon().unwrap();
        assert!(status(&client).index > before, "HSM {number}");
    }
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn previous_and_current_release_form_one_cluster() {
    let cluster = older_cluster();
    let old = version(&cluster, 1);
    assert_ne!(old, NEW);
    let first = generate_key(&cluster.user().unwrap(), "before");
    let signature = sign(&cluster.user().unwrap(), &first);
    let new = if leader(&cluster) == 3 { 2 } else { 3 };
    restart(&cluster, new);
    assert_eq!(version(&cluster, new), NEW);
    let leader_number = older_leader(&cluster, new);
    assert_eq!(version(&cluster, leader_number), old);
    // Both releases can use a key that either generates.
    let (by_old, by_new) = (user_of(&cluster, leader_number), user_of(&cluster, new));
    for (user, label) in [(&by_old, "by the old one"), (&by_new, "by the new one")] {
        let key = generate_key(user, label);
        // The other client has not seen this write, so it could still read older state.
        wait_for_convergence(&cluster, &[1, 2, 3]);
        assert_eq!(sign(&by_old, &key), sign(&by_new, &key), "{label}");
        assert_eq!(sign(&by_new, &first), signature);
    }
    cluster
        .casemate(&[
            "user",
            "create",
            "--username",
            "eve",
            "--role",
            "crypto-user",
            "--password",
            "letmein-eve",
        ])
        .unwrap();
    wait_for_convergence(&cluster, &[1, 2, 3]);
    let early = cluster.casemate(&["cluster", "raise-feature-level"]).unwrap_err().to_string();
    assert!(early.contains(&old) && early.contains("upgrade all of them first"), "{early}");
    wait_for_convergence(&cluster, &[1, 2, 3]);
}

/// An election during an upgrade can make an upgraded HSM the leader.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn current_release_leads_the_previous_one() {
    let cluster = older_cluster();
    let old = version(&cluster, 1);
    // The highest node id wins a tie.
    restart(&cluster, 3);
    assert_eq!(version(&cluster, 3), NEW);
    // Each attempt is a matter of chance and includes a restart, so they are counted and not timed.
    let elect_upgraded_hsm = || {
        for _ in 0..40 {
            let leader_number = leader(&cluster);
            if leader_number == 3 {
                return;
            }
            // An HSM picks a random election timeout at startup, and never wins with the longest.
            restart(&cluster, 3);
            // Nor does it win before it has caught up with the leader.
            generate_key(&user_of(&cluster, 3), "after a restart");
            wait_for_convergence(&cluster, &[1, 2, 3]);
            let _stopped = Stopped::stop(&cluster, leader_number);
            std::thread::sleep(Duration::from_millis(1_500));
        }
        assert_eq!(leader(&cluster), 3, "the upgraded HSM is the leader");
    };
    elect_upgraded_hsm();
    let users = [1, 2, 3].map(|number| user_of(&cluster, number));
    let mut rounds = 0;
    until("keys while it leads", || {
        rounds += 1;
        users.iter().for_each(|user| drop(generate_key(user, &format!("round {rounds}"))));
        let is_leader = leader(&cluster) == 3;
        if !is_leader {
            // An HSM that was frozen may have become the leader again.
            elect_upgraded_hsm();
        }
        is_leader.then_some(())
    });
    wait_for_convergence(&cluster, &[1, 2, 3]);
    assert_eq!((version(&cluster, 1), version(&cluster, 2)), (old.clone(), old));
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn applications_see_no_error_during_an_upgrade_from_the_previous_release_or_a_return_to_it() {
    let cluster = older_cluster();
    let old = version(&cluster, 1);
    let first = generate_key(&cluster.user().unwrap(), "before");
    let signature = sign(&cluster.user().unwrap(), &first);
    let load = Load::start(&cluster);
    cluster.dev(&["upgrade"]).unwrap();
    for number in 1..=3 {
        assert_eq!(version(&cluster, number), NEW, "HSM {number}");
    }
    let [changes, logins] =
        ["changes", "logins"].map(|name| cluster.work().join(name).display().to_string());
    cluster.casemate(&["audit", "export", &changes]).unwrap();
    cluster.casemate(&["audit", "export", "--logins", &logins]).unwrap();
    cluster.casemate(&["cluster", "rotate-masking-key"]).unwrap();
    cluster.casemate(&["audit", "export", &changes]).unwrap();
    cluster.casemate(&["audit", "export", "--logins", &logins]).unwrap();
    assert_eq!(sign(&cluster.user().unwrap(), &first), signature);

    // Until the feature level is raised, the older daemon reads all that this one has written.
    let writer = cluster.user().unwrap();
    let later = generate_key(&writer, "after the upgrade");
    let later_signature = sign(&writer, &later);
    downgrade(&cluster);
    let longest = load.finish(&cluster);
    assert!(longest < Duration::from_secs(15), "{longest:?}");
    for number in 1..=3 {
        assert_eq!(version(&cluster, number), old, "HSM {number}");
        let user = user_of(&cluster, number);
        assert_eq!(sign(&user, &first), signature);
        assert_eq!(sign(&user, &later), later_signature);
    }
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_cluster_with_a_witness_is_upgraded_and_downgraded() {
    let mut cluster = Cluster::start_with(Build::Previous, &["--hsms", "2", "--witness"]).unwrap();
    cluster.use_build(Build::Plain);
    cluster.become_admin();
    cluster.dev(&["upgrade"]).unwrap();
    assert_eq!(version(&cluster, 1), NEW);
    generate_key(&cluster.user().unwrap(), "after the upgrade");
    downgrade(&cluster);
    assert_ne!(version(&cluster, 1), NEW);
    generate_key(&cluster.user().unwrap(), "after the downgrade");
    wait_for_convergence(&cluster, &[1, 2]);

    cluster.dev(&["upgrade"]).unwrap();
    raise(&cluster);
    wait_for_convergence(&cluster, &[1, 2]);
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_raised_cluster_keeps_its_ecdh_rule_and_the_previous_release_refuses_its_data() {
    let cluster = older_cluster();
    let key = generate_key(&cluster.user().unwrap(), "before");
    let signature = sign(&cluster.user().unwrap(), &key);
    cluster.dev(&["upgrade"]).unwrap();
    raise(&cluster);
    wait_for_convergence(&cluster, &[1, 2, 3]);
    let settings = cluster.casemate(&["cluster", "settings"]).unwrap();
    assert!(settings.contains("ECDH bytes:       first"), "{settings}");

    until("snapshots that older daemons refuse", || {
        (1..=3).all(|number| has_new_snapshot(&cluster, number)).then_some(())
    });
    let older = program(Build::Previous, "casemate-hsmd");
    let refused = cluster.dev(&["upgrade", "--daemon", &older.to_string_lossy()]).unwrap_err();
    let (refused, format) = (refused.to_string(), format!("format {}", NEWEST + 1));
    assert!(refused.contains(&format) && refused.contains("was rolled back"), "{refused}");
    wait_for_convergence(&cluster, &[1, 2, 3]);
    assert_eq!(sign(&cluster.user().unwrap(), &key), signature);
}

/// Runs a release's CLI as the crypto user, and returns its data.
fn as_user(cluster: &mut Cluster, build: Build, line: &str) -> Result<Value, String> {
    cluster.use_build(build);
    cluster.become_user("crypto-user", &format!("app:{USER_PASSWORD}"));
    let arguments: Vec<_> = ["--json"].into_iter().chain(line.split_whitespace()).collect();
    let output = cluster.run(&arguments).unwrap();
    cluster.use_build(Build::Plain);
    cluster.become_admin();
    let printed: Value = serde_json::from_slice(&output.stdout).unwrap();
    if output.status.success() { Ok(printed["data"].clone()) } else { Err(printed.to_string()) }
}

/// Runs pkcs11-tool on the previous release's library; it must succeed.
fn older_library(cluster: &Cluster, line: &str) -> String {
    let mut tool = Command::new("pkcs11-tool");
    tool.current_dir(cluster.work()).env("CASEMATE_CONFIG", cluster.config_path());
    tool.arg("--module").arg(program(Build::Previous, "libcasemate_pkcs11.so"));
    tool.args(["--login", "--pin", &format!("app:{USER_PASSWORD}")]);
    let output = tool.args(line.split_whitespace()).output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn an_older_client_uses_its_own_keys_and_those_of_this_release() {
    let mut cluster = older_cluster();
    let generate = |curve: &str, label: &str| {
        let labels = format!("--public-label {label} --private-label {label}");
        format!("key generate-asymmetric-pair ec --curve {curve} {labels}")
    };
    as_user(&mut cluster, Build::Previous, &generate("prime256v1", "by-cli")).unwrap();
    older_library(&cluster, "--keypairgen --key-type EC:secp384r1 --id 01 --label by-library");

    cluster.dev(&["upgrade"]).unwrap();
    raise(&cluster);
    let brainpool = generate("brainpoolP256r1", "brainpool");
    as_user(&mut cluster, Build::Plain, &brainpool).unwrap();
    wait_for_convergence(&cluster, &[1, 2, 3]);

    let mut older = |line: &str| as_user(&mut cluster, Build::Previous, line).unwrap();
    let labels = |listed: Value| -> Vec<String> {
        let keys = listed["matched_keys"].as_array().unwrap().iter();
        keys.map(|key| key["attributes"]["label"].as_str().unwrap().to_owned()).collect()
    };
    let all = ["by-cli", "by-cli", "by-library", "by-library", "brainpool", "brainpool"];
    assert_eq!(labels(older("key list --verbose")), all);
    assert_eq!(labels(older("key list --filter attr.key-type=ec")), all);
    assert_eq!(labels(older("key list --filter attr.curve=prime256v1")), ["by-cli"; 2]);
    for label in ["by-cli", "brainpool"] {
        let data = format!("ecdsa --key-filter attr.label={label} --data YQ==");
        let signed = older(&format!("crypto sign {data}"));
        let signature = signed["signature"].as_str().unwrap();
        older(&format!("crypto verify {data} --signature {signature}"));
    }
    older(&generate("prime256v1", "later"));

    let listed = older_library(&cluster, "--list-objects");
    for label in ["by-cli", "by-library", "brainpool", "later"] {
        assert_eq!(listed.lines().filter(|line| line.ends_with(label)).count(), 2, "{listed}");
    }
    std::fs::write(cluster.work().join("message"), "a message").unwrap();
    let data = "--mechanism ECDSA-SHA384 --id 01 --input-file message";
    older_library(&cluster, &format!("--sign {data} --output-file signature"));
    let verdict = older_library(&cluster, &format!("--verify {data} --signature-file signature"));
    assert!(verdict.contains("Signature is valid"), "{verdict}");
}
