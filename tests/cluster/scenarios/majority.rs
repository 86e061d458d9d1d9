//! Without a majority, keys keep working by default, and stop if the key or the cluster is strict.

use std::time::Duration;

use casemate_client::Client;
use casemate_protocol::limits::RETRY_WINDOW_REPLIES;
use casemate_protocol::messages::{Answer, Ask, GenerateKey, MechanismUse, ObjectReference};
use casemate_protocol::{Attribute, AttributeType, Mechanism, Template};
use casemate_tests::{Build, Cluster, Shim, until};

use crate::scenarios::clocks::restart_third_with;
use crate::scenarios::revocation::user;
use crate::scenarios::{generate_key, leader, sign, sign_request, wait_for_convergence};

/// Generates a key that works only while its HSM is in contact with a majority.
fn generate_strict_key(client: &Client) -> ObjectReference {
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

/// Signs until the HSM refuses for lack of a majority, which it does within a second of losing it.
fn expect_refused(client: &Client, key: &ObjectReference) {
    until("a refusal", || {
        let refused =
            client.call_within(sign_request(key), Duration::from_secs(3)).map(drop).err()?;
        refused.to_string().contains("cannot reach a majority").then_some(())
    });
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn without_a_majority_only_strict_keys_and_clusters_stop() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = user(&cluster, 1);
    let (strict, plain) = (generate_strict_key(&client), generate_key(&client, "plain"));
    let signature = sign(&client, &plain);
    for number in ["2", "3"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    assert_eq!(sign(&client, &plain), signature);
    expect_refused(&client, &strict);
    // The status reports this even if the survivor was the leader.
    until("the status reports the isolation", || {
        let report = cluster.casemate(&["cluster", "status"]).unwrap();
        (report.contains("read-only") && report.contains("zone 1: isolated")).then_some(())
    });
    cluster.dev(&["start", "2"]).unwrap();
    sign(&client, &strict);

    cluster.become_admin();
    let report = cluster.casemate(&["cluster", "settings", "--majority", "strict"]).unwrap();
    assert!(report.contains("majority:         strict"), "{report}");
    assert_eq!(sign(&client, &plain), signature);
    cluster.dev(&["kill", "2"]).unwrap();
    expect_refused(&client, &plain);
    cluster.dev(&["start", "2"]).unwrap();
    assert_eq!(sign(&client, &plain), signature);
}

/// The client reports the survivor's refusal of a write, rather than the other HSMs' unreachability.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn write_without_a_majority_fails_early_with_that_cause() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    let key = generate_key(&client, "before");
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

/// A pending write must stay in the retry window. Session keys, which no HSM stores, do not use that window and so do
/// not wait for it.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn session_keys_are_generated_while_a_write_waits_for_a_majority() {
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
        // On a busy machine, the calls below outlast the default deadline.
        let write =
            scope.spawn(|| client.call_within(key(true), Duration::from_secs(120)).map(drop));
        // Twice the window, because the other thread may start late.
        for _ in 0..2 * RETRY_WINDOW_REPLIES {
            client.call_within(key(false), Duration::from_secs(5)).unwrap();
        }
        assert!(!write.is_finished());
        cluster.dev(&["start", "2"]).unwrap();
        write.join().unwrap().unwrap();
    });
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn isolated_hsm_stops_serving_at_the_isolation_limit() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = user(&cluster, 1);
    let key = generate_key(&client, "key");
    cluster.become_admin();
    cluster.casemate(&["cluster", "settings", "--isolation-limit", "4"]).unwrap();
    for number in ["2", "3"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    sign(&client, &key);
    let refused = || {
        let refused = client.call_within(sign_request(&key), Duration::from_secs(1)).map(drop);
        refused.err().filter(|error| error.to_string().contains("than the isolation limit"))
    };
    until("the limit", refused);
    cluster.dev(&["start", "2"]).unwrap();
    sign(&client, &key);
}

/// The time that a partitioned machine is suspended counts toward the limit, although its process did not run.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn suspension_counts_toward_the_isolation_limit() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let shim = Shim::build(cluster.work()).unwrap();
    restart_third_with(&shim, &mut cluster);
    let client = user(&cluster, 3);
    let key = generate_key(&client, "key");
    cluster.become_admin();
    cluster.casemate(&["cluster", "settings", "--isolation-limit", "600"]).unwrap();
    wait_for_convergence(&cluster, &[1, 2, 3]);
    for number in ["1", "2"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    sign(&client, &key);
    shim.simulate_suspend(1_200).unwrap();
    until("a refusal", || {
        let refused =
            client.call_within(sign_request(&key), Duration::from_secs(1)).map(drop).err()?;
        refused.to_string().contains("than the isolation limit").then_some(())
    });
    cluster.dev(&["start", "2"]).unwrap();
    sign(&client, &key);
}
