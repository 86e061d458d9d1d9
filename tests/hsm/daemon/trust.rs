//! A client authenticates the cluster's id, key and CA before it sends a password.

use casemate_client::{Client, ClientError, Config};
use casemate_protocol::Role;
use casemate_tests::{Build, Cluster, USER_PASSWORD};

/// Replaces `from` with `to` in the client configuration, attempts a login, and returns why the server is untrusted.
fn distrust_cause(cluster: &Cluster, from: &str, to: &str) -> String {
    let text = std::fs::read_to_string(cluster.config_path()).unwrap();
    assert!(text.contains(from), "{from} is not in {text}");
    let path = cluster.path().join("changed.toml");
    std::fs::write(&path, text.replace(from, to)).unwrap();
    let mut config = Config::load(&path).map_err(ClientError::from).unwrap();
    config.deadline = std::time::Duration::from_secs(5);
    match Client::new(config).log_in("app", USER_PASSWORD, Some(Role::CryptoUser)) {
        Err(ClientError::Untrusted { cause, .. }) => cause,
        other => panic!("{other:?}"),
    }
}

fn config_value(cluster: &Cluster, key: &str) -> String {
    let text = std::fs::read_to_string(cluster.config_path()).unwrap();
    let line = text.lines().find(|line| line.starts_with(&format!("{key} "))).unwrap();
    line.split('"').nth(1).unwrap().to_owned()
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn a_client_sends_no_password_to_another_cluster_key_or_ca() {
    let (cluster, other) =
        (Cluster::start(Build::Plain).unwrap(), Cluster::start(Build::Plain).unwrap());
    assert!(cluster.user().is_ok());
    for key in ["id", "cluster_key_sha256"] {
        let (ours, theirs) = (config_value(&cluster, key), config_value(&other, key));
        assert_ne!(distrust_cause(&cluster, &ours, &theirs), "", "{key}");
    }
    let theirs = other.path().join("customerCA.crt").display().to_string();
    assert_ne!(distrust_cause(&cluster, "customerCA.crt", &theirs), "");
    // Another cluster answers at the configured address.
    assert_ne!(distrust_cause(&cluster, &cluster.address(), &other.address()), "");
}
