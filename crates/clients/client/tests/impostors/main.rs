//! Faulty and malicious HSMs with the cluster's certificates cause no error while an honest one is reachable.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by a panic")]

mod hsm;

use std::net::TcpListener;
use std::time::{Duration, Instant};

use casemate_client::{Client, Config};
use casemate_protocol::Error;
use casemate_protocol::messages::{Answer, Ask, Empty};

use hsm::{Authority, Hsm, Manner, members};
use nix::time::{ClockId, clock_gettime};

fn ask(client: &Client) {
    match client.call(Ask::Ping(Empty {})) {
        Ok(Answer::Done(_)) => {}
        Ok(_) => panic!("another answer"),
        Err(error) => panic!("{error}"),
    }
}

/// Keeps calling, as an application does, until the condition holds.
fn ask_until(client: &Client, what: &str, happened: impl Fn() -> bool) {
    let end = Instant::now() + Duration::from_secs(60);
    while !happened() {
        assert!(Instant::now() < end, "not in time: {what}");
        ask(client);
        std::thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn an_invalid_reply_causes_a_failover() {
    for nonsense in [&b""[..], b"\xff\xff\xff", b"\x12\x7fshort"] {
        let authority = Authority::new();
        let bad = authority.hsm(1, Manner::Says(nonsense));
        let good = authority.hsm(2, Manner::Honest);
        let client = authority.client(&[&bad.member.address, &good.member.address]);
        (0..200).for_each(|_| ask(&client));
        let asked = [bad.asked(), good.asked()];
        assert!((1..100).contains(&asked[0]) && asked[1] >= 200, "{nonsense:?}: {asked:?}");
    }
}

#[test]
fn an_hsm_that_accepts_connections_but_is_silent_causes_a_failover() {
    let authority = Authority::new();
    let mute = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = authority.hsm(1, Manner::Silent);
    let good = authority.hsm(2, Manner::Honest);
    let mute = mute.local_addr().unwrap().to_string();
    let client = authority.client(&[&mute, &silent.member.address, &good.member.address]);
    // A single thread's first call must reach the third HSM by itself.
    (0..50).for_each(|_| ask(&client));
    assert!(good.asked() >= 50);
    // So must a command, which uses one HSM.
    let config = authority.config(&[&mute, &silent.member.address, &good.member.address]);
    ask(&Client::new(Config { every_hsm: false, ..config }));
}

/// Spinning would take CPU from HSMs on the same machine.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_call_that_waits_for_several_hsms_does_not_spin() {
    let authority = Authority::new();
    let hsms = [1, 2].map(|number| authority.hsm(number, Manner::Honest));
    let told = members(hsms.each_ref());
    hsms.iter().for_each(|hsm| hsm.tells(&told));
    let client = authority.client(&hsms.each_ref().map(|hsm| hsm.member.address.as_str()));
    ask_until(&client, "both are known", || hsms.iter().all(|hsm| hsm.looked() > 0));
    hsms.iter().for_each(|hsm| hsm.behaves(Manner::WorksLong(hsm.looked() + 1)));
    let worked = || Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).unwrap());
    let before = worked();
    assert!(client.call_within(Ask::Ping(Empty {}), Duration::from_secs(3)).is_err());
    let worked = worked() - before;
    assert!(worked < Duration::from_millis(750), "{worked:?} of three seconds");
}

/// An application waits for HSMs that may be starting, and the error describes each.
#[test]
fn a_total_outage_names_every_hsm() {
    let authority = Authority::new();
    let mute = TcpListener::bind("127.0.0.1:0").unwrap();
    let mute = mute.local_addr().unwrap().to_string();
    let asked = |addresses: &[&str], deadline_ms| {
        let config = authority.config(addresses);
        let deadline = Duration::from_millis(deadline_ms);
        let client = Client::new(Config { deadline, start_patience: Duration::ZERO, ..config });
        client.call(Ask::Ping(Empty {})).map(drop).unwrap_err().to_string()
    };
    let refuse = "127.0.0.1:9 refuses the connection; 127.0.0.2:9 refuses the connection";
    let begun = Instant::now();
    assert_eq!(
        asked(&["127.0.0.1:9", "127.0.0.2:9"], 60_000),
        format!("no HSM is running: {refuse}")
    );
    assert!(begun.elapsed() < Duration::from_secs(30), "{:?}", begun.elapsed());
    assert_eq!(
        asked(&["127.0.0.1:9", "127.0.0.2:9", &mute], 500),
        format!("no answer within 500 ms: {refuse}; {mute} does not answer")
    );
}

#[test]
fn one_address_is_enough_to_discover_the_others() {
    let authority = Authority::new();
    let all: [Hsm; 3] = [1, 2, 3].map(|number| authority.hsm(number, Manner::Honest));
    let told = members(all.each_ref());
    all.iter().for_each(|hsm| hsm.tells(&told));
    let client = authority.client(&[&all[0].member.address]);
    ask_until(&client, "each was asked how it is", || all.iter().all(|hsm| hsm.looked() > 0));
}

#[test]
fn short_lived_clients_start_at_every_hsm() {
    let authority = Authority::new();
    let all: [Hsm; 3] = [1, 2, 3].map(|number| authority.hsm(number, Manner::Honest));
    let addresses = all.each_ref().map(|hsm| hsm.member.address.as_str());
    // All of them miss one HSM with a probability below 1e-10.
    (0..60).for_each(|_| ask(&authority.pinned_client(&addresses)));
    assert!(all.iter().all(|hsm| hsm.asked() > 0), "{:?}", all.each_ref().map(Hsm::asked));
}

#[test]
fn a_moved_hsm_is_found_at_its_new_address() {
    let authority = Authority::new();
    let [stays, before, after] = [1, 2, 2].map(|number| authority.hsm(number, Manner::Honest));
    before.tells(&members([&stays, &before]));
    stays.tells(&members([&stays, &after]));
    let client = authority.client(&[&before.member.address, &stays.member.address]);
    ask(&client);
    before.behaves(Manner::Silent);
    ask_until(&client, "it was asked how it is", || after.looked() > 0);
}

/// A member lists only itself and an unknown HSM, as if the others had been removed.
#[test]
fn a_false_member_list_is_ignored() {
    let authority = Authority::new();
    let liar = authority.hsm(3, Manner::Honest);
    let others = [1, 2].map(|number| authority.hsm(number, Manner::Honest));
    let stranger = Authority::new().hsm(4, Manner::Honest);
    liar.tells(&[liar.member.clone(), stranger.member.clone()]);
    let truth = members([&others[0], &others[1], &liar]);
    others.iter().for_each(|hsm| hsm.tells(&truth));
    let client = authority.client(&[&others[0].member.address]);
    ask_until(&client, "the stranger was tried", || liar.looked() > 0 && stranger.met() > 0);
    liar.behaves(Manner::Silent);
    let before = others.each_ref().map(Hsm::asked).iter().sum::<usize>();
    (0..50).for_each(|_| ask(&client));
    assert!(others.each_ref().map(Hsm::asked).iter().sum::<usize>() >= before + 50);
    assert_eq!((stranger.asked(), stranger.looked()), (0, 0), "a stranger was asked");
}

/// A new connection finds the HSM long before the old one times out.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_connection_dropped_by_a_firewall_is_replaced() {
    let authority = Authority::new();
    let hsm = authority.hsm(1, Manner::Honest);
    let client = authority.client(&[&hsm.member.address]);
    let begun = Instant::now();
    ask_until(&client, "the connection is some seconds old", || begun.elapsed().as_secs() >= 2);
    hsm.loses_its_connections();
    let begun = Instant::now();
    ask(&client);
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
}

#[test]
fn an_hsm_too_busy_to_renew_a_login_keeps_serving() {
    let authority = Authority::new();
    let hsm = authority.hsm(1, Manner::Honest);
    let client = authority.client(&[&hsm.member.address]);
    client.log_in("user", "password", None).unwrap();
    hsm.behaves(Manner::TakesNoTicket(Error::Busy(10)));
    ask_until(&client, "the log-in was to be renewed", || hsm.refused() > 0);
    (0..50).for_each(|_| ask(&client));
    assert_eq!(hsm.met(), 1, "a good connection was given up");
}

/// The HSM is left over from before a restore, or has not heard of one.
#[test]
fn an_hsm_of_another_incarnation_ends_no_login() {
    let authority = Authority::new();
    let [stranger, good] = [1, 2].map(|number| authority.hsm(number, Manner::Honest));
    good.tells(&members([&stranger, &good]));
    stranger.goes_away();
    let client = authority.client(&[&stranger.member.address, &good.member.address]);
    client.log_in("user", "password", None).unwrap();
    stranger.behaves(Manner::TakesNoTicket(Error::ClusterRestored));
    ask_until(&client, "it refused the ticket, and the other served", || stranger.refused() > 2);
    good.goes_away();
    let refused = stranger.refused();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while stranger.refused() < refused + 3 {
                std::thread::sleep(Duration::from_millis(2));
            }
            good.behaves(Manner::Honest);
        });
        ask(&client);
    });
}

#[test]
fn a_login_by_kept_password_fails_over_from_a_silent_hsm() {
    let authority = Authority::new();
    let [silent, good] = [1, 2].map(|number| authority.hsm(number, Manner::Honest));
    good.tells(&members([&silent, &good]));
    let config = authority.config(&[&silent.member.address, &good.member.address]);
    let client = Client::new(Config { keep_password: true, ..config });
    client.log_in("user", "password", None).unwrap();
    [&silent, &good].into_iter().for_each(Hsm::goes_away);
    silent.behaves(Manner::OnlyRefusesTickets(Error::TicketInvalid));
    good.behaves(Manner::TakesNoTicket(Error::TicketInvalid));
    ask(&client);
    assert!(good.refused() > 0);
}
