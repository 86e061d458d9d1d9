//! Membership changes: HSMs are added, removed, replaced and moved to other addresses.

use casemate_client::{Client, ClientError, Config};
use casemate_protocol::identity::HsmId;
use casemate_protocol::messages::{Ask, HsmStatus, RemoveHsm};
use casemate_protocol::{Error, Role};
use casemate_tests::{ADMIN_PASSWORD, Build, Cluster, Shim, USER_PASSWORD, until};

use crate::scenarios::clocks::restart_third_with;
use crate::scenarios::load::Load;
use crate::scenarios::revocation::Stopped;
use crate::scenarios::{
    client_for, count_labeled, generate_key, leader, status, wait_for_convergence, with_one_address,
};

pub(crate) fn name(hsm: &HsmStatus) -> String {
    HsmId::from_bytes(hsm.hsm.as_slice().try_into().unwrap()).to_string()
}

pub(crate) fn of_zone(client: &Client, zone: u8) -> HsmStatus {
    status(client).hsms.into_iter().find(|hsm| hsm.zone == zone.to_string()).unwrap()
}

/// Waits until a daemon whose data was removed asks to join, and returns its new id.
pub(crate) fn successor(cluster: &Cluster, number: u8, old: &str) -> String {
    until("the new HSM logs its id", || {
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
#[ignore = "a system test, which `make test` prepares and runs"]
fn seven_of_nine_hsms_vote_and_a_learner_replaces_a_removed_voter() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "9"]).unwrap();
    let first = client_for(&cluster, 1);
    assert_eq!((status(&first).hsms.len(), voters(&first)), (9, 7));
    let learner = status(&first).hsms.into_iter().find(|hsm| !hsm.votes).unwrap();
    let learner: u8 = learner.zone.parse().unwrap();
    let client = client_for(&cluster, learner);
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    generate_key(&client, "by a learner");
    wait_for_convergence(&cluster, &[1, 2, 3, 4, 5, 6, 7, 8, 9]);
    cluster.become_admin();
    let removed = status(&first).hsms.into_iter().find(|hsm| hsm.votes && !hsm.leader).unwrap();
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &name(&removed)]).unwrap();
    let survivor = if removed.zone == "1" { client_for(&cluster, learner) } else { first };
    until("seven of eight vote", || {
        (status(&survivor).hsms.len() == 8 && voters(&survivor) == 7).then_some(())
    });
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn replacing_a_dead_hsm_and_the_leader_loses_no_key() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    generate_key(&client, "before");
    cluster.become_admin();
    let before: Vec<String> = status(&client).hsms.iter().map(name).collect();
    let dead = if leader(&cluster) == 3 { 2 } else { 3 };
    cluster.dev(&["kill", &dead.to_string()]).unwrap();
    let printed = cluster.dev(&["replace", &dead.to_string()]).unwrap();
    assert!(printed.contains(" replaced "), "{printed}");
    let leader_number = leader(&cluster);
    cluster.dev(&["replace", &leader_number.to_string()]).unwrap();
    // A new HSM still knows its peers after a restart, whatever its replicated state records about them.
    cluster.dev(&["kill", &leader_number.to_string()]).unwrap();
    cluster.dev(&["start", &leader_number.to_string()]).unwrap();
    wait_for_convergence(&cluster, &[1, 2, 3]);
    for number in 1..=3 {
        let one = client_for(&cluster, number);
        one.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
        assert_eq!(count_labeled(&one, "before"), 1, "HSM {number}");
        generate_key(&one, &format!("by {number}"));
    }
    let now: Vec<String> = status(&client).hsms.iter().map(name).collect();
    let stayed = now.iter().filter(|hsm| before.contains(hsm)).count();
    assert_eq!((now.len(), stayed, voters(&client)), (3, 1, 3));
}

/// The procedure for separate machines: a new HSM waits until an admin names it and the HSM that it replaces.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn admin_replaces_a_dead_hsm_with_a_waiting_one() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    generate_key(&client, "before");
    cluster.become_admin();
    let old = name(&of_zone(&client, 3));
    cluster.dev(&["kill", "3"]).unwrap();
    let path_of = |name: &str| cluster.path().join(name).display().to_string();
    std::fs::remove_dir_all(path_of("hsm-3/data")).unwrap();
    std::thread::scope(|scope| {
        let starting = scope.spawn(|| cluster.dev(&["start", "3"]));
        let new = successor(&cluster, 3, &old);
        let (key, certificate) = (path_of("customerCA.key"), path_of("customerCA.crt"));
        let authorization = ["--customer-key", &key, "--customer-cert", &certificate];
        let replace = ["cluster", "replace-hsm", "--hsm", &old, "--by", &new];
        let printed = cluster.casemate(&[&replace[..], &authorization[..]].concat()).unwrap();
        assert!(printed.contains(&format!("{new} replaced {old}\n")), "{printed}");
        // Both took part in the change, so neither may report the old voters.
        assert_eq!([1, 2].map(|number| voters(&client_for(&cluster, number))), [3, 3]);
        starting.join().unwrap().unwrap();
        assert_eq!(name(&of_zone(&client, 3)), new);
    });
    wait_for_convergence(&cluster, &[1, 2, 3]);
    assert_eq!((status(&client).hsms.len(), voters(&client)), (3, 3));
}

/// If the replaced HSM still counted as a fourth voter, one more loss would stop writes.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn any_hsm_may_fail_right_after_a_replacement() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    cluster.become_admin();
    cluster.dev(&["replace", "2"]).unwrap();
    cluster.dev(&["kill", "2"]).unwrap();
    generate_key(&client, "without the new HSM");
    cluster.dev(&["start", "2"]).unwrap();
    wait_for_convergence(&cluster, &[1, 2, 3]);
    cluster.dev(&["replace", "3"]).unwrap();
    cluster.dev(&["kill", "2"]).unwrap();
    generate_key(&client, "without an HSM that was not just replaced");
    assert_eq!(voters(&client), 3);
}

/// Three of four HSMs vote, and two voters die in turn. The cluster survives the second loss, because the learner has
/// been promoted by then.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn learner_is_promoted_when_a_voter_stays_unreachable() {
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
        let hsm = client_for(&cluster, zone.parse().unwrap());
        until("the learner replaces the lost voter", || {
            let status = status(&hsm);
            let voters = status.hsms.iter().filter(|hsm| hsm.votes).map(|hsm| hsm.zone.as_str());
            let voters: Vec<&str> = voters.collect();
            let replaced = voters.contains(&learner) && !voters.contains(&lost);
            (replaced && voters.len() == 3 && !status.voters_change).then_some(())
        });
    }
    cluster.dev(&["kill", others.next().unwrap()]).unwrap();
    generate_key(&client, "with two of four");
    cluster.dev(&["start", lost]).unwrap();
    generate_key(&client, "after the lost voter returned");
}

/// The command must learn the outcome from the other HSMs.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn only_configured_hsm_can_be_removed() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let removed = if leader(&cluster) == 3 { 2 } else { 3 };
    let removed = of_zone(&cluster.client().unwrap(), removed);
    cluster.become_admin();
    let config = with_one_address(&cluster, &removed.address);
    cluster.set_environment("CASEMATE_CONFIG", &config);
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &name(&removed)]).unwrap();
}

/// The next leader completes the removal, and the removed HSM exits.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn leader_is_removed_under_load() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "4"]).unwrap();
    let load = Load::start(&cluster);
    load.wait_for_progress();
    cluster.become_admin();
    let leader_number = leader(&cluster);
    let removed = name(&of_zone(&cluster.client().unwrap(), leader_number));
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &removed]).unwrap();
    load.wait_for_progress();
    let survivors: Vec<u8> = (1..=4).filter(|number| *number != leader_number).collect();
    load.finish_on(&cluster, &survivors);
    let log = cluster.path().join(format!("hsm-{leader_number}/log"));
    until("the removed HSM exits and logs the cause", || {
        let printed = std::fs::read_to_string(&log).unwrap();
        printed.contains("it was removed from the cluster: add it as a new member").then_some(())
    });
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn invalid_membership_changes_are_refused_with_their_cause() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.become_admin();
    let client = cluster.client().unwrap();
    let [one, two, three] = [1, 2, 3].map(|zone| name(&of_zone(&client, zone)));
    let directory = cluster.path().display().to_string();
    let (key, certificate) =
        (format!("{directory}/customerCA.key"), format!("{directory}/customerCA.crt"));
    let authorization = ["--customer-key", key.as_str(), "--customer-cert", certificate.as_str()];
    let refused = |arguments: &[&str], cause: &str| {
        let printed =
            cluster.casemate(&[&["cluster"], arguments].concat()).unwrap_err().to_string();
        assert!(printed.contains(cause), "{arguments:?}: {printed}");
    };
    let add = |hsm| [&["add-hsm", "--hsm", hsm], &authorization[..]].concat();
    let replace =
        |old, new| [&["replace-hsm", "--hsm", old, "--by", new], &authorization[..]].concat();
    let unknown = "hsm-aaaaaaaaaaaaaaaa";
    refused(&add(&two), "is already a member");
    refused(&add(unknown), "has not asked to join");
    refused(&replace(&one, unknown), "has not asked to join");
    refused(&replace(unknown, &two), "is not a member");
    refused(&replace(&two, &two), "cannot replace itself");
    refused(&["remove-hsm", "--hsm", unknown], "no such HSM");
    // An unreachable HSM does not count toward the majority that must remain after a removal.
    cluster.dev(&["kill", "3"]).unwrap();
    for needed in [&one, &two] {
        refused(&["remove-hsm", "--hsm", needed], "would lose its majority");
    }
    cluster.casemate(&["cluster", "remove-hsm", "--hsm", &three]).unwrap();
    generate_key(&cluster.user().unwrap(), "with the remaining two");
}

/// Logs in to one HSM, and returns a function that asks it to remove another.
pub(crate) fn remover(
    cluster: &Cluster,
    through: u8,
    removed: u8,
) -> impl Fn() -> Option<Error> + use<> {
    let admin = client_for(cluster, through);
    admin.log_in("admin", ADMIN_PASSWORD, Some(Role::Admin)).unwrap();
    let hsm = of_zone(&admin, removed).hsm;
    move || match admin.call(Ask::RemoveHsm(RemoveHsm { hsm: hsm.clone() })) {
        Ok(_) => None,
        Err(ClientError::Refused(error)) => Some(error),
        Err(error) => panic!("{error}"),
    }
}

/// Its peers notice a silent HSM only after seconds.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn removal_is_refused_if_a_remaining_hsm_has_just_fallen_silent() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let leader = leader(&cluster);
    let (follower, silent) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let remove = remover(&cluster, leader, follower);
    let stopped = Stopped::stop(&cluster, silent);
    assert_eq!(remove(), Some(Error::HsmNeeded));
    generate_key(&cluster.user().unwrap(), "with the same members");
    drop(stopped);
    until("the removal", || remove().is_none().then_some(()));
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn removal_is_refused_if_a_remaining_hsm_answers_but_cannot_write() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let shim = Shim::build(cluster.work()).unwrap();
    restart_third_with(&shim, &mut cluster);
    wait_for_convergence(&cluster, &[1, 2, 3]);
    shim.make_read_only(true).unwrap();
    let user = cluster.user().unwrap();
    generate_key(&user, "that the third HSM cannot store");
    until("the failure", || (of_zone(&client_for(&cluster, 3), 3).health != "ok").then_some(()));
    assert_eq!(remover(&cluster, 1, 2)(), Some(Error::HsmNeeded));
    assert_eq!(remover(&cluster, 1, 3)(), None);
    generate_key(&user, "with the remaining two");
}

/// Kills member 5, replaces HSMs 2 to 4, and makes sure that one of the replacements is the leader.
pub(crate) fn elect_a_new_member(cluster: &mut Cluster) {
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
        let old = client_for(cluster, 1);
        until("the old leader to follow", || {
            status(&old).hsms.iter().any(|hsm| hsm.leader && !hsm.this).then_some(())
        });
    }
}

/// The returning HSM's log names none of the new members, and only the leader can update that log.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn returning_hsm_follows_a_leader_admitted_during_its_absence() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "5"]).unwrap();
    elect_a_new_member(&mut cluster);
    let leader_number = leader(&cluster);
    cluster.dev(&["start", "5"]).unwrap();
    wait_for_convergence(&cluster, &[1, 2, 3, 4, 5]);
    // For a moment it still reports the leader that it knew before.
    let returned = client_for(&cluster, 5);
    until("it names the leader", || of_zone(&returned, leader_number).leader.then_some(()));
    assert_eq!(leader(&cluster), leader_number);
}

/// Its peers know only the old address, and learn the new one from its own connections.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn hsm_is_found_at_its_new_address() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let moving = if leader(&cluster) == 2 { 3 } else { 2 };
    cluster.dev(&["kill", &moving.to_string()]).unwrap();
    generate_key(&cluster.user().unwrap(), "meanwhile");
    let path = cluster.path().join(format!("hsm-{moving}/hsmd.toml"));
    let text = std::fs::read_to_string(&path).unwrap();
    let (old, new) = (format!(".{moving}.1:"), format!(".4{moving}.1:"));
    std::fs::write(&path, text.replace(&old, &new)).unwrap();
    cluster.dev(&["start", &moving.to_string()]).unwrap();
    let config = Config::load(&cluster.config_path()).unwrap();
    let moved = Client::new(config.only(cluster.address().replace(".1.1:", &new)));
    let survivor = client_for(&cluster, if leader(&cluster) == 1 { 1 } else { leader(&cluster) });
    until("its peers know the new address", || {
        let hsm = of_zone(&survivor, moving);
        (hsm.address.contains(&new) && hsm.health == "ok").then_some(())
    });
    until("the moved HSM has caught up", || {
        let (one, other) = (status(&moved), status(&survivor));
        ((one.index, one.state_hash) == (other.index, other.state_hash)).then_some(())
    });
}
