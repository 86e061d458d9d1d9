//! Scenarios with several real daemons in one cluster, and a real client.

mod async_client;
mod attested;
mod backup;
mod backup_chain;
mod balancing;
mod certificates;
mod clocks;
mod compromised_witness;
mod deferred_revocations;
mod failover;
mod fencing;
mod firewall;
mod key_use;
mod load;
mod login_burst;
mod majority;
mod members;
mod older_release;
mod quorum;
mod revocation;
mod rotation;
mod rotation_crashes;
mod status;
mod stolen_identity;
mod tpm_sealing;
mod upgrade;
mod witness;

use std::time::Duration;

use casemate_client::{Client, ClientError, Config};
use casemate_protocol::messages::{
    Answer, Ask, Empty, FindObjects, GenerateKey, HsmStatus, MechanismUse, ObjectReference,
    Operation, Status,
};
use casemate_protocol::{Attribute, AttributeType, Mechanism, Role, Template};
use casemate_tests::{Build, Cluster, USER_PASSWORD, until};

/// A client that connects to one HSM only.
fn client_for(cluster: &Cluster, number: u8) -> Client {
    let config = Config::load(&cluster.config_path()).unwrap();
    let suffix = format!(".{number}.1:2223");
    let address = config.addresses.iter().find(|address| address.ends_with(&suffix));
    Client::new(config.only(address.unwrap().clone()))
}

/// Writes a configuration with a single address, from which a client must discover the other HSMs.
fn with_one_address(cluster: &Cluster, address: &str) -> String {
    let text = std::fs::read_to_string(cluster.config_path()).unwrap();
    let mut config: toml::Table = text.parse().unwrap();
    config["cluster"]["addresses"] = vec![address].into();
    let path = cluster.path().join("one-address.toml");
    std::fs::write(&path, config.to_string()).unwrap();
    path.display().to_string()
}

fn status(client: &Client) -> Status {
    match client.call(Ask::Status(Empty {})).unwrap() {
        Answer::Status(status) => *status,
        _ => panic!("no status"),
    }
}

/// The leader's number in the development cluster, which is also its zone.
fn leader(cluster: &Cluster) -> u8 {
    let client = cluster.client().unwrap();
    until("a leader", || {
        let hsms = status(&client).hsms;
        hsms.iter().find(|hsm: &&HsmStatus| hsm.leader).map(|hsm| hsm.zone.parse().unwrap())
    })
}

fn generate_request(label: &str) -> Ask {
    generate_object_request(label, true)
}

fn generate_object_request(label: &str, token: bool) -> Ask {
    let template = Template::default()
        .with(Attribute::flag(AttributeType::Token, token))
        .with(Attribute::flag(AttributeType::Sign, true))
        .with(Attribute::number(AttributeType::ValueLen, 32))
        .with(Attribute::new(AttributeType::Label, label.as_bytes().to_vec()));
    let mechanism =
        MechanismUse { mechanism: Mechanism::GenericSecretKeyGen.number(), parameter: None };
    Ask::GenerateKey(GenerateKey { mechanism: Some(mechanism), template: Some(template) })
}

fn generate_key(client: &Client, label: &str) -> ObjectReference {
    generate_object(client, label, true)
}

fn generate_object(client: &Client, label: &str, token: bool) -> ObjectReference {
    match client.call(generate_object_request(label, token)) {
        Ok(Answer::Made(made)) => made.object.unwrap(),
        Ok(_) => panic!("no key"),
        Err(error) => panic!("{label}: {error}"),
    }
}

fn sign(client: &Client, key: &ObjectReference) -> Vec<u8> {
    try_sign(client, key).unwrap_or_else(|error| panic!("{error}"))
}

fn sign_request(key: &ObjectReference) -> Ask {
    let mechanism = MechanismUse { mechanism: Mechanism::Sha256Hmac.number(), parameter: None };
    let operation = Operation {
        key: Some(key.clone()),
        mechanism: Some(mechanism),
        data: vec![7; 32].into(),
        ..Operation::default()
    };
    Ask::Sign(operation)
}

fn try_sign(client: &Client, key: &ObjectReference) -> Result<Vec<u8>, ClientError> {
    match client.call(sign_request(key))? {
        Answer::Data(data) => Ok(data.data.to_vec()),
        _ => panic!("no signature"),
    }
}

fn count_labeled(client: &Client, label: &str) -> usize {
    let label = Attribute::new(AttributeType::Label, label.as_bytes().to_vec());
    let template = Some(Template::default().with(label));
    let ask = FindObjects { template, ..FindObjects::default() };
    match client.call(Ask::FindObjects(ask)).unwrap() {
        Answer::Found(found) => found.numbers.len(),
        _ => panic!("unexpected answer"),
    }
}

/// Waits until these HSMs report the same log index and state hash.
fn wait_for_convergence(cluster: &Cluster, numbers: &[u8]) {
    let clients: Vec<Client> = numbers.iter().map(|number| client_for(cluster, *number)).collect();
    until("equal states", || {
        let all: Vec<_> = clients.iter().map(status).map(|s| (s.index, s.state_hash)).collect();
        all.windows(2).all(|pair| pair[0] == pair[1]).then_some(())
    });
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn key_generated_through_one_hsm_is_usable_on_all() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let user = cluster.user().unwrap();
    let key = generate_key(&user, "shared");
    let signature = sign(&user, &key);
    for number in 1..=3 {
        // No wait is needed, because a login waits until the HSM has applied everything committed before it.
        let client = client_for(&cluster, number);
        client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
        assert_eq!(count_labeled(&client, "shared"), 1, "HSM {number}");
        assert_eq!(sign(&client, &key), signature, "HSM {number}");
        // Every HSM accepts writes.
        generate_key(&client, &format!("by {number}"));
    }
    wait_for_convergence(&cluster, &[1, 2, 3]);
    let status = status(&cluster.client().unwrap());
    assert_eq!((status.hsms.len(), status.warnings.len()), (3, 0), "{:?}", status.warnings);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn without_a_majority_keys_work_and_writes_fail_with_the_cause() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = client_for(&cluster, 1);
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    let key = generate_key(&client, "before");
    let signature = sign(&client, &key);
    for number in ["2", "3"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    assert_eq!(sign(&client, &key), signature);
    let template = Template::default().with(Attribute::flag(AttributeType::Token, true));
    let mechanism = MechanismUse { mechanism: Mechanism::AesKeyGen.number(), parameter: None };
    let template = template.with(Attribute::number(AttributeType::ValueLen, 32));
    let ask = GenerateKey { mechanism: Some(mechanism), template: Some(template) };
    let refused = client.call_within(Ask::GenerateKey(ask), Duration::from_secs(8)).map(drop);
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("no majority"), "{refused}");
    assert_eq!(sign(&client, &key), signature);
    cluster.dev(&["start", "2"]).unwrap();
    generate_key(&client, "with two of three");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn removed_hsm_leaves_the_membership_and_exits() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    generate_key(&client, "before");
    let removed = status(&client).hsms.into_iter().find(|hsm| hsm.zone == "3").unwrap();
    let name = casemate_protocol::identity::HsmId::from_bytes(removed.hsm.try_into().unwrap());
    cluster.become_admin();
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &name.to_string()]).unwrap();
    let again = cluster.casemate(&["cluster", "remove-hsm", "--hsm", &name.to_string()]);
    assert!(again.unwrap_err().to_string().contains("no such HSM"));
    let remaining = client_for(&cluster, 1);
    assert_eq!(status(&remaining).hsms.len(), 2);
    generate_key(&user_of_second_hsm(&cluster), "after");
    wait_for_convergence(&cluster, &[1, 2]);
    let waiting = cluster.casemate(&["cluster", "list-joining"]).unwrap();
    assert!(waiting.contains("no HSM is waiting"), "{waiting}");
    let log = || std::fs::read_to_string(cluster.path().join("hsm-3/log")).unwrap();
    until("the removed HSM exits", || {
        log().contains("it was removed from the cluster").then_some(())
    });
}

fn user_of_second_hsm(cluster: &Cluster) -> Client {
    let client = client_for(cluster, 2);
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    client
}

/// A client reads its own writes, even through an HSM that was down when they were committed and has not caught up.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn client_reads_its_own_write_through_a_lagging_hsm() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let mut config = Config::load(&cluster.config_path()).unwrap();
    config.addresses.retain(|address| !address.ends_with(".3.1:2223"));
    config.every_hsm = false;
    let client = Client::new(config);
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    let before = generate_key(&client, "before");
    wait_for_convergence(&cluster, &[1, 2, 3]);
    cluster.dev(&["kill", "2"]).unwrap();
    let key = generate_key(&client, "during the outage");
    cluster.dev(&["kill", "1"]).unwrap();
    cluster.dev(&["start", "2"]).unwrap();
    sign(&client, &before);
    assert_eq!(count_labeled(&client, "during the outage"), 1);
    sign(&client, &key);
}
