//! Several HSMs as one cluster: real daemons, a real client.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by a panic")]
#![expect(clippy::print_stdout, reason = "what was measured is shown")]

mod async_client;
mod at_rest;
mod attested;
mod backup;
mod backup_chain;
mod certificates;
mod clocks;
mod failover;
mod false_witness;
mod firewall;
mod intruder;
mod key_use;
mod load;
mod login_burst;
mod majority;
mod members;
mod older_release;
mod past;
mod quorum;
mod renewals;
mod revocation;
mod rotation;
mod status;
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

/// A client that asks one HSM alone.
fn only(cluster: &Cluster, number: u8) -> Client {
    let config = Config::load(&cluster.config_path()).unwrap();
    let place = format!(".{number}.1:2223");
    let address = config.addresses.iter().find(|address| address.ends_with(&place));
    Client::new(config.only(address.unwrap().clone()))
}

/// Writes a configuration that names one HSM alone: whoever has it finds the others by that one.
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

/// The HSM that leads, by its number in the cluster's directory, which is its zone.
fn leader(cluster: &Cluster) -> u8 {
    let client = cluster.client().unwrap();
    until("a leader", || {
        let hsms = status(&client).hsms;
        hsms.iter().find(|hsm: &&HsmStatus| hsm.leader).map(|hsm| hsm.zone.parse().unwrap())
    })
}

fn generating(label: &str) -> Ask {
    generating_object(label, true)
}

fn generating_object(label: &str, token: bool) -> Ask {
    let template = Template::default()
        .with(Attribute::flag(AttributeType::Token, token))
        .with(Attribute::flag(AttributeType::Sign, true))
        .with(Attribute::number(AttributeType::ValueLen, 32))
        .with(Attribute::new(AttributeType::Label, label.as_bytes().to_vec()));
    let mechanism =
        MechanismUse { mechanism: Mechanism::GenericSecretKeyGen.number(), parameter: None };
    Ask::GenerateKey(GenerateKey { mechanism: Some(mechanism), template: Some(template) })
}

fn make(client: &Client, label: &str) -> ObjectReference {
    make_object(client, label, true)
}

fn make_object(client: &Client, label: &str, token: bool) -> ObjectReference {
    match client.call(generating_object(label, token)) {
        Ok(Answer::Made(made)) => made.object.unwrap(),
        Ok(_) => panic!("no key"),
        Err(error) => panic!("{label}: {error}"),
    }
}

fn sign(client: &Client, key: &ObjectReference) -> Vec<u8> {
    try_sign(client, key).unwrap_or_else(|error| panic!("{error}"))
}

fn signing(key: &ObjectReference) -> Ask {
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
    match client.call(signing(key))? {
        Answer::Data(data) => Ok(data.data.to_vec()),
        _ => panic!("no signature"),
    }
}

fn labels(client: &Client, label: &str) -> usize {
    let label = Attribute::new(AttributeType::Label, label.as_bytes().to_vec());
    let template = Some(Template::default().with(label));
    let ask = FindObjects { template, ..FindObjects::default() };
    match client.call(Ask::FindObjects(ask)).unwrap() {
        Answer::Found(found) => found.numbers.len(),
        _ => panic!("no answer"),
    }
}

/// Waits until each of them says the same of its state.
fn expect_equal(cluster: &Cluster, numbers: &[u8]) {
    let clients: Vec<Client> = numbers.iter().map(|number| only(cluster, *number)).collect();
    until("equal states", || {
        let all: Vec<_> = clients.iter().map(status).map(|s| (s.index, s.state_hash)).collect();
        all.windows(2).all(|pair| pair[0] == pair[1]).then_some(())
    });
}

#[test]
fn a_key_that_one_of_three_made_is_on_all_of_them() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let made = cluster.user().unwrap();
    let key = make(&made, "shared");
    let signature = sign(&made, &key);
    for number in 1..=3 {
        // At once: whoever logs in waits until the HSM knows what was there then.
        let client = only(&cluster, number);
        client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
        assert_eq!(labels(&client, "shared"), 1, "HSM {number}");
        assert_eq!(sign(&client, &key), signature, "HSM {number}");
        // Any of them takes changes.
        make(&client, &format!("by {number}"));
    }
    expect_equal(&cluster, &[1, 2, 3]);
    let status = status(&cluster.client().unwrap());
    assert_eq!((status.hsms.len(), status.warnings.len()), (3, 0), "{:?}", status.warnings);
}

#[test]
fn without_a_majority_keys_are_used_and_changes_refused_with_the_cause() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = only(&cluster, 1);
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    let key = make(&client, "before");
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
    make(&client, "with two of three");
}

#[test]
fn an_hsm_that_was_taken_out_gets_nothing_more() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    make(&client, "before");
    let out = status(&client).hsms.into_iter().find(|hsm| hsm.zone == "3").unwrap();
    let name = casemate_protocol::identity::HsmId::from_bytes(out.hsm.try_into().unwrap());
    cluster.become_admin();
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &name.to_string()]).unwrap();
    let again = cluster.casemate(&["cluster", "remove-hsm", "--hsm", &name.to_string()]);
    assert!(again.unwrap_err().to_string().contains("no such HSM"));
    let two = only(&cluster, 1);
    assert_eq!(status(&two).hsms.len(), 2);
    make(&two_logged_in(&cluster), "after");
    expect_equal(&cluster, &[1, 2]);
    let waiting = cluster.casemate(&["cluster", "list-joining"]).unwrap();
    assert!(waiting.contains("no HSM is waiting"), "{waiting}");
    let log = || std::fs::read_to_string(cluster.path().join("hsm-3/log")).unwrap();
    until("the one that was taken out ends", || {
        log().contains("it was removed from the cluster").then_some(())
    });
}

fn two_logged_in(cluster: &Cluster) -> Client {
    let client = only(cluster, 2);
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    client
}

/// What an application made is there for it at once, also through an HSM that was away meanwhile and does not know of it yet.
#[test]
fn a_key_is_found_through_an_hsm_that_does_not_know_of_it_yet() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let mut config = Config::load(&cluster.config_path()).unwrap();
    config.addresses.retain(|address| !address.ends_with(".3.1:2223"));
    config.every_hsm = false;
    let client = Client::new(config);
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    let before = make(&client, "before");
    expect_equal(&cluster, &[1, 2, 3]);
    cluster.dev(&["kill", "2"]).unwrap();
    let key = make(&client, "made meanwhile");
    cluster.dev(&["kill", "1"]).unwrap();
    cluster.dev(&["start", "2"]).unwrap();
    sign(&client, &before);
    assert_eq!(labels(&client, "made meanwhile"), 1);
    sign(&client, &key);
}
