//! Without a majority: what goes on by default, and what stops where the key or the cluster is strict.

use std::time::Duration;

use casemate_client::Client;
use casemate_protocol::limits::RETRY_WINDOW_REPLIES;
use casemate_protocol::messages::{Answer, Ask, GenerateKey, MechanismUse, ObjectReference};
use casemate_protocol::{Attribute, AttributeType, Mechanism, Template};
use casemate_tests::{Build, Cluster, Shim, until};

use crate::clocks::restart_with;
use crate::revocation::user;
use crate::{expect_equal, leader, make, sign, signing};

/// Makes a key that is used only in contact with the majority.
fn make_strict(client: &Client) -> ObjectReference {
    let template = Template::default()
        .with(Attribute::flag(AttributeType::Token, true))
        .with(Attribute::flag(AttributeType::NeedsMajority, true))
        .with(Attribute::number(AttributeType::ValueLen, 32));
    let mechanism =
        MechanismUse { mechanism: Mechanism::GenericSecretKeyGen.number(), parameter: None };
    let ask = GenerateKey { mechanism: Some(mechanism), template: Some(template) };
    let Answer::Made(made) = client.call(Ask::GenerateKey(ask)).unwrap() else { panic!("no key") };
    made.object.unwrap()
}

/// Uses a key until that is refused with the cause: less than a second after the majority was lost.
fn expect_refused(client: &Client, key: &ObjectReference) {
    until("a refusal", || {
        let refused = client.call_within(signing(key), Duration::from_secs(3)).map(drop).err()?;
        refused.to_string().contains("cannot reach a majority").then_some(())
    });
}

#[test]
fn without_a_majority_keys_go_on_unless_they_or_the_cluster_are_strict() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = user(&cluster, 1);
    let (strict, plain) = (make_strict(&client), make(&client, "plain"));
    let signature = sign(&client, &plain);
    for number in ["2", "3"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    assert_eq!(sign(&client, &plain), signature);
    expect_refused(&client, &strict);
    // Also if the one that is left led until now.
    until("the status says it", || {
        let told = cluster.casemate(&["cluster", "status"]).unwrap();
        (told.contains("read-only") && told.contains("zone 1: isolated")).then_some(())
    });
    cluster.dev(&["start", "2"]).unwrap();
    sign(&client, &strict);

    cluster.become_admin();
    let told = cluster.casemate(&["cluster", "settings", "--majority", "strict"]).unwrap();
    assert!(told.contains("majority:         strict"), "{told}");
    assert_eq!(sign(&client, &plain), signature);
    cluster.dev(&["kill", "2"]).unwrap();
    expect_refused(&client, &plain);
    cluster.dev(&["start", "2"]).unwrap();
    assert_eq!(sign(&client, &plain), signature);
}

/// A change that cannot be is refused by the one that is left, and its word counts more than the silence of the others.
#[test]
fn a_change_without_a_majority_names_that_cause_soon() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    let key = make(&client, "before");
    for number in [leader(&cluster) % 3 + 1, leader(&cluster)] {
        cluster.dev(&["kill", &number.to_string()]).unwrap();
    }
    sign(&client, &key);
    until("the cause", || {
        let ask = Ask::DestroyObject(key.clone());
        let refused = client.call_within(ask, Duration::from_secs(2)).map(drop).unwrap_err();
        refused.to_string().contains("no majority").then_some(())
    });
    sign(&client, &key);
}

/// A change waits for a majority, and its number must not be forgotten meanwhile; but session keys, which no HSM remembers, do not wait for it.
#[test]
fn session_keys_are_made_while_a_change_waits_for_a_majority() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = user(&cluster, 1);
    for number in ["2", "3"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    let key = |token| {
        let template = Template::default()
            .with(Attribute::flag(AttributeType::Token, token))
            .with(Attribute::number(AttributeType::ValueLen, 32));
        let mechanism =
            MechanismUse { mechanism: Mechanism::GenericSecretKeyGen.number(), parameter: None };
        Ask::GenerateKey(GenerateKey { mechanism: Some(mechanism), template: Some(template) })
    };
    std::thread::scope(|scope| {
        let change = scope.spawn(|| client.call(key(true)).map(drop));
        // The other thread may begin a little later.
        for _ in 0..2 * RETRY_WINDOW_REPLIES {
            client.call_within(key(false), Duration::from_secs(5)).unwrap();
        }
        assert!(!change.is_finished());
        cluster.dev(&["start", "2"]).unwrap();
        change.join().unwrap().unwrap();
    });
}

#[test]
fn an_hsm_without_a_majority_serves_no_longer_than_the_cluster_says() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = user(&cluster, 1);
    let key = make(&client, "key");
    cluster.become_admin();
    cluster.casemate(&["cluster", "settings", "--isolation-limit", "4"]).unwrap();
    for number in ["2", "3"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    sign(&client, &key);
    let refused = || {
        let refused = client.call_within(signing(&key), Duration::from_secs(1)).map(drop);
        refused.err().filter(|error| error.to_string().contains("than the isolation limit"))
    };
    until("the limit", refused);
    cluster.dev(&["start", "2"]).unwrap();
    sign(&client, &key);
}

/// Its machine was suspended behind the partition: the time that it slept counts, although its process saw nothing of it.
#[test]
fn an_hsm_whose_machine_slept_without_a_majority_does_not_serve_on() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let shim = Shim::build(cluster.work()).unwrap();
    restart_with(&shim, &mut cluster);
    let client = user(&cluster, 3);
    let key = make(&client, "key");
    cluster.become_admin();
    cluster.casemate(&["cluster", "settings", "--isolation-limit", "600"]).unwrap();
    expect_equal(&cluster, &[1, 2, 3]);
    for number in ["1", "2"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    sign(&client, &key);
    shim.simulate_suspend(1_200).unwrap();
    until("a refusal", || {
        let refused = client.call_within(signing(&key), Duration::from_secs(1)).map(drop).err()?;
        refused.to_string().contains("than the isolation limit").then_some(())
    });
    cluster.dev(&["start", "2"]).unwrap();
    sign(&client, &key);
}
