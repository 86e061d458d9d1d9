//! HSMs that come, go, move and are replaced.

use casemate_client::{Client, Config};
use casemate_protocol::Role;
use casemate_protocol::identity::HsmId;
use casemate_protocol::messages::HsmStatus;
use casemate_tests::{Build, Cluster, USER_PASSWORD, until};

use crate::load::Load;
use crate::{expect_equal, labels, leader, make, only, status, with_one_address};

pub(crate) fn name(hsm: &HsmStatus) -> String {
    HsmId::from_bytes(hsm.hsm.as_slice().try_into().unwrap()).to_string()
}

pub(crate) fn of_zone(client: &Client, zone: u8) -> HsmStatus {
    status(client).hsms.into_iter().find(|hsm| hsm.zone == zone.to_string()).unwrap()
}

/// Waits until a daemon whose data was removed asks to join, and returns its new id.
pub(crate) fn successor(cluster: &Cluster, number: u8, old: &str) -> String {
    until("the new one says who it is", || {
        let log =
            std::fs::read_to_string(cluster.path().join(format!("hsm-{number}/log"))).unwrap();
        let waits = |line: &&str| line.contains("waiting to join") && line.contains("cause=");
        let line = log.lines().filter(waits).find(|line| !line.contains(old))?;
        line.split_whitespace().find_map(|word| word.strip_prefix("hsm=")).map(str::to_owned)
    })
}

/// Counts the voters once no membership change is in progress: a joint configuration has both the old and the new ones.
fn voters(client: &Client) -> usize {
    let settled = until("settled voters", || Some(status(client)).filter(|it| !it.voters_change));
    settled.hsms.iter().filter(|hsm| hsm.votes).count()
}

#[test]
fn of_nine_hsms_seven_vote_and_a_learner_takes_the_place_of_one_that_is_taken_out() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "9"]).unwrap();
    let first = only(&cluster, 1);
    assert_eq!((status(&first).hsms.len(), voters(&first)), (9, 7));
    let learner = status(&first).hsms.into_iter().find(|hsm| !hsm.votes).unwrap();
    let learner: u8 = learner.zone.parse().unwrap();
    let client = only(&cluster, learner);
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    make(&client, "by a learner");
    expect_equal(&cluster, &[1, 2, 3, 4, 5, 6, 7, 8, 9]);
    cluster.become_admin();
    let out = status(&first).hsms.into_iter().find(|hsm| hsm.votes && !hsm.leader).unwrap();
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &name(&out)]).unwrap();
    let stays = if out.zone == "1" { only(&cluster, learner) } else { first };
    until("seven of eight vote", || {
        (status(&stays).hsms.len() == 8 && voters(&stays) == 7).then_some(())
    });
}

#[test]
fn a_dead_hsm_and_the_leader_are_replaced_and_every_key_is_there() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    make(&client, "before");
    cluster.become_admin();
    let before: Vec<String> = status(&client).hsms.iter().map(name).collect();
    let dead = if leader(&cluster) == 3 { 2 } else { 3 };
    cluster.dev(&["kill", &dead.to_string()]).unwrap();
    let said = cluster.dev(&["replace", &dead.to_string()]).unwrap();
    assert!(said.contains(" replaced "), "{said}");
    let leads = leader(&cluster);
    cluster.dev(&["replace", &leads.to_string()]).unwrap();
    // A new one knows the others also when it starts again, whatever its state says of them.
    cluster.dev(&["kill", &leads.to_string()]).unwrap();
    cluster.dev(&["start", &leads.to_string()]).unwrap();
    expect_equal(&cluster, &[1, 2, 3]);
    for number in 1..=3 {
        let one = only(&cluster, number);
        one.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
        assert_eq!(labels(&one, "before"), 1, "HSM {number}");
        make(&one, &format!("by {number}"));
    }
    let now: Vec<String> = status(&client).hsms.iter().map(name).collect();
    let stayed = now.iter().filter(|hsm| before.contains(hsm)).count();
    assert_eq!((now.len(), stayed, voters(&client)), (3, 1, 3));
}

/// As on many machines: a new HSM waits until an admin names it and the one that it replaces.
#[test]
fn a_new_hsm_that_is_named_takes_the_place_of_a_dead_one() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    make(&client, "before");
    cluster.become_admin();
    let old = name(&of_zone(&client, 3));
    cluster.dev(&["kill", "3"]).unwrap();
    let place = |name: &str| cluster.path().join(name).display().to_string();
    std::fs::remove_dir_all(place("hsm-3/data")).unwrap();
    std::thread::scope(|scope| {
        let starting = scope.spawn(|| cluster.dev(&["start", "3"]));
        let new = successor(&cluster, 3, &old);
        let (key, certificate) = (place("customerCA.key"), place("customerCA.crt"));
        let consent = ["--customer-key", &key, "--customer-cert", &certificate];
        let replace = ["cluster", "replace-hsm", "--hsm", &old, "--by", &new];
        let said = cluster.casemate(&[&replace[..], &consent[..]].concat()).unwrap();
        assert!(said.contains(&format!("{new} replaced {old}\n")), "{said}");
        // Both took part in the change, so neither may report the old voters.
        assert_eq!([1, 2].map(|number| voters(&only(&cluster, number))), [3, 3]);
        starting.join().unwrap().unwrap();
        assert_eq!(name(&of_zone(&client, 3)), new);
    });
    expect_equal(&cluster, &[1, 2, 3]);
    assert_eq!((status(&client).hsms.len(), voters(&client)), (3, 3));
}

/// With four voters, of whom the old one is gone, changes would stop.
#[test]
fn right_after_a_replacement_any_hsm_may_die() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    cluster.become_admin();
    cluster.dev(&["replace", "2"]).unwrap();
    cluster.dev(&["kill", "2"]).unwrap();
    make(&client, "without the new one");
    cluster.dev(&["start", "2"]).unwrap();
    expect_equal(&cluster, &[1, 2, 3]);
    cluster.dev(&["replace", "3"]).unwrap();
    cluster.dev(&["kill", "2"]).unwrap();
    make(&client, "without one that stayed");
    assert_eq!(voters(&client), 3);
}

/// Three of the four vote, and one after the other two of them die: the second loss is survived, for the fourth votes by then.
#[test]
fn a_learner_votes_in_the_place_of_an_hsm_that_stays_away() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "4"]).unwrap();
    let client = cluster.user().unwrap();
    let votes = |zone: &str| {
        let found = status(&client).hsms.into_iter().find(|hsm| hsm.zone == zone);
        found.is_some_and(|hsm| hsm.votes)
    };
    let zones = ["1", "2", "3", "4"];
    let learner = zones.into_iter().find(|zone| !votes(zone)).unwrap();
    let mut others = zones.into_iter().filter(|zone| *zone != learner);
    assert_eq!(voters(&client), 3);
    let lost = others.next().unwrap();
    cluster.dev(&["kill", lost]).unwrap();
    for zone in zones.into_iter().filter(|zone| *zone != lost) {
        let hsm = only(&cluster, zone.parse().unwrap());
        until("the learner replaces the lost voter", || {
            let status = status(&hsm);
            let voters = status.hsms.iter().filter(|hsm| hsm.votes).map(|hsm| hsm.zone.as_str());
            let voters: Vec<&str> = voters.collect();
            let replaced = voters.contains(&learner) && !voters.contains(&lost);
            (replaced && voters.len() == 3 && !status.voters_change).then_some(())
        });
    }
    cluster.dev(&["kill", others.next().unwrap()]).unwrap();
    make(&client, "with two of four");
    cluster.dev(&["start", lost]).unwrap();
    make(&client, "and it learns");
}

/// The command must learn from the others how it went on.
#[test]
fn the_one_hsm_that_the_configuration_names_is_taken_out() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let goes = if leader(&cluster) == 3 { 2 } else { 3 };
    let goes = of_zone(&cluster.client().unwrap(), goes);
    cluster.become_admin();
    let config = with_one_address(&cluster, &goes.address);
    cluster.set_environment("CASEMATE_CONFIG", &config);
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &name(&goes)]).unwrap();
}

/// What it had begun goes on at the next leader, and it ends by itself.
#[test]
fn the_leader_is_taken_out_while_applications_work() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "4"]).unwrap();
    let load = Load::start(&cluster);
    load.goes_on();
    cluster.become_admin();
    let leads = leader(&cluster);
    let out = name(&of_zone(&cluster.client().unwrap(), leads));
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &out]).unwrap();
    load.goes_on();
    let stay: Vec<u8> = (1..=4).filter(|number| *number != leads).collect();
    load.end_on(&cluster, &stay);
    let log = cluster.path().join(format!("hsm-{leads}/log"));
    until("the old one ends, and says why", || {
        let said = std::fs::read_to_string(&log).unwrap();
        said.contains("it was removed from the cluster: add it as a new member").then_some(())
    });
}

#[test]
fn what_makes_no_sense_of_the_members_is_refused_with_its_cause() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.become_admin();
    let client = cluster.client().unwrap();
    let [one, two, three] = [1, 2, 3].map(|zone| name(&of_zone(&client, zone)));
    let directory = cluster.path().display().to_string();
    let (key, certificate) =
        (format!("{directory}/customerCA.key"), format!("{directory}/customerCA.crt"));
    let consent = ["--customer-key", key.as_str(), "--customer-cert", certificate.as_str()];
    let refused = |arguments: &[&str], cause: &str| {
        let said = cluster.casemate(&[&["cluster"], arguments].concat()).unwrap_err().to_string();
        assert!(said.contains(cause), "{arguments:?}: {said}");
    };
    let add = |hsm| [&["add-hsm", "--hsm", hsm], &consent[..]].concat();
    let replace = |old, new| [&["replace-hsm", "--hsm", old, "--by", new], &consent[..]].concat();
    let nobody = "hsm-aaaaaaaaaaaaaaaa";
    refused(&add(&two), "is already a member");
    refused(&add(nobody), "has not asked to join");
    refused(&replace(&one, nobody), "has not asked to join");
    refused(&replace(nobody, &two), "is not a member");
    refused(&replace(&two, &two), "cannot replace itself");
    refused(&["remove-hsm", "--hsm", nobody], "no such HSM");
    // Two of three must answer: one that does not is no help for one that is taken out.
    cluster.dev(&["kill", "3"]).unwrap();
    until("the cause", || {
        let said = cluster.casemate(&["cluster", "status"]).unwrap();
        said.contains("zone 3: unreachable").then_some(())
    });
    let other = if leader(&cluster) == 1 { &two } else { &one };
    until("a refusal", || {
        let refused = cluster.casemate(&["cluster", "remove-hsm", "--hsm", other]).unwrap_err();
        refused.to_string().contains("would lose its majority").then_some(())
    });
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &three]).unwrap();
    make(&cluster.user().unwrap(), "with the two that are left");
}

/// Replaces all but the first and the fifth, of whom the fifth is away; then one of the new ones leads.
pub(crate) fn let_new_ones_lead(cluster: &mut Cluster) {
    cluster.become_admin();
    cluster.dev(&["kill", "5"]).unwrap();
    for number in ["2", "3", "4"] {
        cluster.dev(&["replace", number]).unwrap();
    }
    if leader(cluster) == 1 {
        cluster.dev(&["kill", "1"]).unwrap();
        until("a new leader", || (leader(cluster) != 1).then_some(()));
        cluster.dev(&["start", "1"]).unwrap();
        // Until it hears of the election, the restarted HSM reports itself as the leader.
        until("the old leader to follow", || (leader(cluster) != 1).then_some(()));
    }
}

/// Its log says nothing of the new ones, and would come from nobody else.
#[test]
fn an_hsm_that_was_away_follows_one_that_was_let_in_meanwhile() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "5"]).unwrap();
    let_new_ones_lead(&mut cluster);
    let leads = leader(&cluster);
    cluster.dev(&["start", "5"]).unwrap();
    expect_equal(&cluster, &[1, 2, 3, 4, 5]);
    assert_eq!(leader(&cluster), leads);
}

/// It is started with another address, and the others know only the old one: its own connections tell them.
#[test]
fn an_hsm_that_moved_is_found_again() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let moves = if leader(&cluster) == 2 { 3 } else { 2 };
    cluster.dev(&["kill", &moves.to_string()]).unwrap();
    make(&cluster.user().unwrap(), "meanwhile");
    let path = cluster.path().join(format!("hsm-{moves}/hsmd.toml"));
    let text = std::fs::read_to_string(&path).unwrap();
    let (old, new) = (format!(".{moves}.1:"), format!(".4{moves}.1:"));
    std::fs::write(&path, text.replace(&old, &new)).unwrap();
    cluster.dev(&["start", &moves.to_string()]).unwrap();
    let config = Config::load(&cluster.config_path()).unwrap();
    let moved = Client::new(config.only(cluster.address().replace(".1.1:", &new)));
    let stays = only(&cluster, if leader(&cluster) == 1 { 1 } else { leader(&cluster) });
    until("the others know where it is", || {
        let hsm = of_zone(&stays, moves);
        (hsm.address.contains(&new) && hsm.health == "ok").then_some(())
    });
    until("it has what they have", || {
        let (one, other) = (status(&moved), status(&stays));
        ((one.index, one.state_hash) == (other.index, other.state_hash)).then_some(())
    });
}
