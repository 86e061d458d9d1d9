//! Destroying a session key and suspending a login: what the real client sends, and what a thief is left with.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use casemate_client::{Client, Config};
use casemate_protocol::messages::{Answer, Ask, Empty, GenerateKey, ObjectReference};
use casemate_protocol::{Attribute, AttributeType, Error, Role};
use casemate_raw_client::RawClient;
use casemate_tests::{Build, Cluster, USER_PASSWORD, until};

use crate::scenarios::revocation::{Stopped, user};
use crate::scenarios::{
    client_for, generate_key, generate_object_request, sign, sign_request, status, try_sign,
    wait_for_convergence,
};

const ROUNDS: u64 = 30;

/// A machine that stalls for longer can make a client miss an HSM's grace period.
const PAUSE_MAX: Duration = Duration::from_millis(250);

fn session_key_request() -> Ask {
    let Ask::GenerateKey(request) = generate_object_request("session", false) else { panic!() };
    let sensitive = Attribute::flag(AttributeType::Sensitive, true);
    let template = request.template.map(|template| template.with(sensitive));
    Ask::GenerateKey(GenerateKey { template, ..request })
}

fn made(answer: Answer) -> ObjectReference {
    let Answer::Made(made) = answer else { panic!("no key") };
    made.object.unwrap()
}

pub(crate) fn session_key(client: &Client) -> ObjectReference {
    made(client.call(session_key_request()).unwrap())
}

fn log_in(client: &Client) {
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
}

/// Returns a client, and the number of connections that it has opened.
fn counting_client(cluster: &Cluster, keep_password: bool) -> (Client, Arc<AtomicU64>) {
    let connections = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&connections);
    let config = Config { keep_password, ..Config::load(&cluster.config_path()).unwrap() };
    let client = Client::new(config).with_address_map(Arc::new(move |address| {
        counter.fetch_add(1, Ordering::Relaxed);
        Some(address)
    }));
    (client, connections)
}

/// Returns how many entries the log has, and how many requests the three HSMs have handled.
fn counts(cluster: &Cluster) -> (u64, u64) {
    wait_for_convergence(cluster, &[1, 2, 3]);
    let all = [1, 2, 3].map(|number| status(&client_for(cluster, number)));
    let own = all.iter().flat_map(|status| &status.hsms).filter(|hsm| hsm.this);
    (all[0].index, own.map(|hsm| hsm.requests).sum())
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn destroyed_session_keys_fail_at_once_reach_two_hsms_and_share_their_writes() {
    const KEYS: u64 = 100;
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();

    // The client needs its second connection first, and a stalled machine can make it distrust that one.
    until("destructions without a write each", || {
        let keys: Vec<_> = (0..KEYS).map(|_| session_key(&client)).collect();
        let (entries, requests) = counts(&cluster);
        let began = Instant::now();
        for key in keys {
            client.destroy(key.clone()).unwrap();
            assert_eq!(try_sign(&client, &key).unwrap_err().refusal(), Some(Error::SessionKeyVoid));
        }

        // Each HSM commits at most ten batches a second.
        let batches = 3 * (u64::try_from(began.elapsed().as_millis()).unwrap() / 100 + 2);
        let after = counts(&cluster);
        assert!(after.1 - requests >= 2 * KEYS, "the first HSM was the only one");
        (after.0 - entries <= batches).then_some(())
    });
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn a_client_with_one_connection_waits_for_the_write() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = user(&cluster, 1);
    let key = session_key(&client);

    let before = status(&client).index;
    client.destroy(key).unwrap();
    assert!(status(&client).index > before);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn a_stolen_key_ends_after_its_client_has_gone_and_after_a_shutdown() {
    let cluster = Cluster::start(Build::Plain).unwrap();
    let mut victim = RawClient::open(&cluster.address()).unwrap();
    let ticket = victim.log_in("app", USER_PASSWORD, Role::CryptoUser.number()).unwrap();
    let Answer::LoggedIn(ticket) = ticket else { panic!("no login") };
    let [kept, first, second] = [(); 3].map(|()| made(victim.ask(session_key_request()).unwrap()));
    let connect = || {
        let mut connection = RawClient::open(&cluster.address()).unwrap();
        let exporter = connection.exporter().unwrap();
        until("a login by ticket", || {
            let answer = connection.use_ticket(&ticket.ticket, &ticket.secret, &exporter).unwrap();
            matches!(answer, Answer::LoggedIn(_)).then_some(())
        });
        connection
    };

    let observer = cluster.client().unwrap();
    let before = status(&observer).index;
    victim.ask(Ask::DiscardObject(first.clone())).unwrap();
    drop(victim);
    until("the revocation's write", || (status(&observer).index > before).then_some(()));

    connect().ask(Ask::DiscardObject(second.clone())).unwrap();
    cluster.dev(&["down"]).unwrap();
    cluster.up(&[]).unwrap();

    let mut thief = connect();
    let uses = [kept, first, second]
        .map(|key| matches!(thief.ask(sign_request(&key)).unwrap(), Answer::Data(_)));
    assert_eq!(uses, [true, false, false]);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn repeated_logins_take_one_connection_to_each_hsm_and_no_further_write() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let key = generate_key(&cluster.user().unwrap(), "key");

    let (client, connections) = counting_client(&cluster, true);
    log_in(&client);
    let entries = status(&client).index;

    let (mut rounds, mut stalls) = (0, 0);
    until("enough rounds, with all three HSMs", || {
        let began = Instant::now();
        sign(&client, &key);
        client.log_out_soon().unwrap();
        assert_eq!(try_sign(&client, &key).unwrap_err().refusal(), Some(Error::LogInRequired));
        log_in(&client);

        *(if began.elapsed() < PAUSE_MAX { &mut rounds } else { &mut stalls }) += 1;
        (rounds >= ROUNDS + 4 * stalls && connections.load(Ordering::Relaxed) >= 3).then_some(())
    });

    // After a stall, the client may need a new login, and new connections.
    let writes = status(&client).index - entries;
    let connections = connections.load(Ordering::Relaxed);
    println!("{rounds} rounds and {stalls} stalls: {connections} connections, {writes} writes");
    assert!(connections <= 3 + 3 * stalls && writes <= 2 * stalls);

    // An explicit logout is a write before it returns.
    let before = status(&client).index;
    client.log_out().unwrap();
    assert!(status(&client).index > before);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn a_login_with_session_keys_or_without_its_password_is_never_resumed() {
    let cluster = Cluster::start(Build::Plain).unwrap();
    let (client, _) = counting_client(&cluster, true);
    log_in(&client);
    let key = session_key(&client);
    client.log_out_soon().unwrap();
    log_in(&client);
    assert_eq!(try_sign(&client, &key).unwrap_err().refusal(), Some(Error::SessionKeyVoid));

    let (client, connections) = counting_client(&cluster, false);
    log_in(&client);
    let generation = client.log_in_number();
    client.log_out_soon().unwrap();
    log_in(&client);
    assert_ne!(client.log_in_number(), generation);
    assert_eq!(connections.load(Ordering::Relaxed), 2);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn a_suspension_waits_for_no_reply_and_ends_the_login_after_its_client_has_gone() {
    let cluster = Cluster::start(Build::Plain).unwrap();
    let observer = cluster.client().unwrap();

    let before = until("a suspension within a second of the last reply", || {
        let client = cluster.user().unwrap();
        let before = status(&client).index;
        client.call(Ask::Ping(Empty {})).unwrap();

        let _stopped = Stopped::stop(&cluster, 1);
        let outcome = client.log_out_soon();
        drop(client);
        outcome.ok().map(|()| before)
    });
    until("the logout's write", || (status(&observer).index > before).then_some(()));
}
