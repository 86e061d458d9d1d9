//! Each line of the list of slow tests selects a test. After a rename, that test would silently run in `make test`.
//! Each slow stage is in the weekly workflow.

use crate::tree::{Tree, Violation};

const LIST: &str = "tests/support/slow-tests.txt";
const STAGES: &str = "tests/support/stages";
const WEEKLY: &str = ".github/workflows/weekly.yml";

fn check(tree: &Tree) -> Vec<Violation> {
    let list = tree.find(LIST).expect("the list of slow tests exists");
    let lines = tree.0.iter().filter(|file| file.is_rust()).flat_map(|file| file.text.lines());
    let functions: Vec<_> = lines.filter_map(|line| line.trim().strip_prefix("fn ")).collect();
    let is_name = |line: &str| !line.is_empty() && !line.starts_with('#') && !line.ends_with("::");
    list.lines()
        .filter(|(_, line)| is_name(line) && !functions.iter().any(|it| it.contains(line)))
        .map(|(number, line)| list.violation(number, format!("`{line}` matches no test")))
        .collect()
}

fn check_weekly(tree: &Tree) -> Vec<Violation> {
    let stages = tree.find(STAGES).expect("the stages exist");
    let slow = stages.text.lines().find_map(|line| line.strip_prefix("slow=(")?.strip_suffix(')'));
    let weekly = tree.find(WEEKLY).expect("the weekly workflow exists");
    let jobs = weekly.text.lines().filter_map(|line| line.trim().strip_prefix("- "));
    let scheduled: Vec<_> = jobs.flat_map(str::split_whitespace).collect();
    slow.expect("the slow stages are listed on one line")
        .split_whitespace()
        // GitHub's runners lack cgroup v1.
        .filter(|stage| *stage != "kubernetes" && !scheduled.contains(stage))
        .map(|stage| weekly.violation(1, format!("no job runs `{stage}`")))
        .collect()
}

#[test]
fn every_slow_stage_runs_weekly() {
    crate::tree::assert_none(&check_weekly(&Tree::repository()));
}

#[test]
fn an_unscheduled_stage_is_found() {
    let tree = Tree::with_files(&[
        (STAGES, "slow=(cloud-slow fips cloud kubernetes)"),
        (WEEKLY, "# cloud\n  - cloud-slow fips"),
    ]);
    crate::tree::assert_found(&check_weekly(&tree), &["`cloud`"]);
}

#[test]
fn every_listed_slow_test_exists() {
    crate::tree::assert_none(&check(&Tree::repository()));
}

#[test]
fn an_outdated_name_is_found() {
    let tree = Tree::with_files(&[
        (LIST, "# Long runs\nslow::\n\npresent\nrenamed"),
        ("tests/a.rs", "// renamed\nfn is_present() {}"),
    ]);
    crate::tree::assert_found(&check(&tree), &["`renamed`"]);
}
