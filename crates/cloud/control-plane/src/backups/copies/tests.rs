//! Scenarios for the choice of a copy. A position such as `b7` is index 7 of incarnation `b`.

use std::time::Duration;

use casemate_aws_wire::UnixMillis;

use super::choice::CopySource::{self, Database, File, Store, Survivor};
use super::choice::{Candidate, Catalog, choose};
use crate::backups::lineage::{Fork, Position};

fn at(position: &str) -> Position {
    Position::at(&position[..1], position[1..].parse().unwrap())
}

/// Builds a catalog. Each fork is given as the child incarnation and the position it was restored
/// from. Copies of later letters get later times.
fn catalog(recorded: &str, forks: &[(&str, &str)], copies: &[(CopySource, &str)]) -> Catalog {
    let candidate = |&(source, name): &(CopySource, &str)| {
        let position = at(name);
        let time = i64::from(name.as_bytes()[0]) * 1000 + i64::try_from(position.index).unwrap();
        Candidate { source, name: name.into(), position, time: UnixMillis(time), defect: None }
    };

    let candidates = copies.iter().map(candidate).collect();
    let recorded = Some(recorded.into());
    let mut catalog = Catalog { candidates, recorded, ..Catalog::default() };
    for (child, parent) in forks {
        catalog.lineage.add(Fork { child: (*child).into(), parent: at(parent) });
    }
    catalog
}

/// Returns the chosen copy's name, followed by the first word of each loss.
fn outcome(catalog: &Catalog) -> String {
    let choice = choose(catalog).unwrap();
    let losses = choice.losses.iter().filter_map(|it| it.split(' ').next());
    let chosen = catalog.candidates[choice.candidate].name.as_str();
    [chosen].into_iter().chain(losses).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_highest_index_wins_whatever_its_source() {
    let sources = [Store, Database, File, Survivor];
    for (best, other) in sources.into_iter().flat_map(|best| sources.map(|other| (best, other))) {
        assert_eq!(outcome(&catalog("a", &[], &[(other, "a5"), (best, "a9")])), "a9");
    }
    assert_eq!(choose(&catalog("a", &[], &[])), None);
}

#[test]
fn a_higher_index_of_an_earlier_incarnation_does_not_win() {
    assert_eq!(outcome(&catalog("b", &[("b", "a90")], &[(Store, "a90"), (File, "b3")])), "b3");
    let unrecorded_restore = catalog("b", &[], &[(Store, "a90"), (File, "b3")]);
    assert_eq!(outcome(&unrecorded_restore), "b3");
}

#[test]
fn writes_that_a_restore_missed_are_reported_until_they_are_given_up() {
    let mut copies = catalog("b", &[("b", "a50")], &[(Store, "b3"), (Store, "a90"), (File, "a60")]);
    assert_eq!(outcome(&copies), "b3 a90");
    copies.lineage.abandon(&at("b3"), [&at("a90")]);
    assert_eq!(outcome(&copies), "b3");
}

#[test]
fn a_deliberate_rollback_wins_over_the_history_that_it_abandoned() {
    let all = [(Store, "b7"), (Store, "a90"), (Database, "a50")];
    let mut copies = catalog("a", &[("b", "a90")], &all);
    assert_eq!(outcome(&copies), "b7", "the database does not know of the restore");
    copies.lineage.abandon(&at("a50"), [&at("b7"), &at("a90")]);
    assert_eq!(outcome(&copies), "a50");
}

#[test]
fn an_incarnation_without_a_copy_falls_back_to_its_parent_and_says_so() {
    assert_eq!(
        outcome(&catalog("b", &[("b", "a50")], &[(File, "a50"), (Store, "a90")])),
        "a90 the"
    );
}

#[test]
fn another_installations_fork_does_not_win_over_a_later_chain() {
    let copies = catalog("a", &[("b", "a50")], &[(Store, "a90"), (Store, "b7")]);
    assert_eq!(outcome(&copies), "a90 b7");
    assert_eq!(outcome(&catalog("a", &[], &[(Store, "c7"), (Database, "a5")])), "a5 c7");
}

#[test]
fn an_unusable_copy_is_a_loss_only_if_it_has_more() {
    for (damaged, expected) in [("a9", "a5 a9"), ("a5", "a5"), ("a2", "a5")] {
        let mut copies = catalog("a", &[], &[(Store, damaged), (File, "a5")]);
        copies.candidates[0].defect = Some("it is damaged".into());
        assert_eq!(outcome(&copies), expected);
    }
    let unread = vec!["hsm-1 has data".into()];
    assert_eq!(outcome(&Catalog { unread, ..catalog("a", &[], &[(File, "a5")]) }), "a5 hsm-1");
}

#[test]
fn the_operators_file_wins_only_if_it_has_writes_that_the_cluster_lacks() {
    for (file, expected) in [("a40", "b3"), ("b1", "b3"), ("a60", "a60 b3")] {
        let mut copies = catalog("b", &[("b", "a50")], &[(Store, "b3"), (File, file)]);
        copies.lineage.end_at(at("a50"));
        copies.given = Some(at(file));
        assert_eq!(outcome(&copies), expected);
    }
}

#[test]
fn a_survivor_has_the_time_of_the_newest_backup_that_it_contains() {
    let mut copies = catalog("a", &[], &[(Survivor, "a9"), (Store, "a7"), (File, "a2")]);
    copies.candidates[0].time = UnixMillis::EPOCH;
    assert_eq!(choose(&copies).unwrap().time, copies.candidates[1].time);
}

#[test]
fn forks_that_form_a_circle_end_the_search() {
    let copies = catalog("a", &[("a", "b1"), ("b", "a1")], &[(File, "a5")]);
    assert_eq!(outcome(&copies), "a5");
}

#[test]
fn a_copy_from_before_a_rollback_does_not_win_by_its_higher_index() {
    for source in [Store, Database, File] {
        let mut copies = catalog("a", &[], &[(Store, "a20"), (source, "a90")]);
        copies.candidates[0].time += Duration::from_millis(100);
        assert_eq!(outcome(&copies), if source == Store { "a20" } else { "a90" });
        copies.lineage.note_rollback("a", copies.candidates[0].time);
        assert_eq!(outcome(&copies), "a20");
    }
}
