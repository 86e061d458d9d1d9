//! Each name in the groups of slow tests selects a test. After a rename, that test would silently run in `make test`.
//! Each slow stage is in the weekly workflow, and in the manual's table of what to run after a change.

use crate::tidy::tree::{self, Tree, Violation};

const LIST: &str = "tests/support/rust-tests.toml";
const STAGES: &str = "tests/support/stages";
const MANUAL: &str = "docs/internals/testing.md";
const WEEKLY: &str = ".github/workflows/weekly.yml";

fn check(tree: &Tree) -> Vec<Violation> {
    let list = tree.find(LIST).expect("the list of slow tests exists");
    let lines = tree.0.iter().filter(|file| file.is_rust()).flat_map(|file| file.text.lines());
    let functions: Vec<_> = lines.filter_map(|line| line.trim().strip_prefix("fn ")).collect();
    list.lines()
        .filter_map(|(number, line)| Some((number, line.split('"').nth(1)?)))
        .filter(|(_, name)| !name.ends_with("::") && !functions.iter().any(|it| it.contains(name)))
        .map(|(number, name)| list.violation(number, format!("`{name}` matches no test")))
        .collect()
}

fn slow_stages(tree: &Tree) -> impl Iterator<Item = &str> {
    let stages = tree.find(STAGES).expect("the stages exist");
    ["slow=(", "release_checks=("].into_iter().flat_map(|start| {
        let list = stages.text.lines().find_map(|line| line.strip_prefix(start)?.strip_suffix(')'));
        list.expect("each list of stages is on one line").split_whitespace()
    })
}

fn check_weekly(tree: &Tree) -> Vec<Violation> {
    let weekly = tree.find(WEEKLY).expect("the weekly workflow exists");
    let jobs = weekly.text.lines().filter_map(|line| line.trim().strip_prefix("- "));
    let scheduled: Vec<_> = jobs.flat_map(str::split_whitespace).collect();
    slow_stages(tree)
        // GitHub's runners lack cgroup v1.
        .filter(|stage| *stage != "kubernetes" && !scheduled.contains(stage))
        .map(|stage| weekly.violation(1, format!("no job runs `{stage}`")))
        .collect()
}

fn check_table(tree: &Tree) -> Vec<Violation> {
    let page = tree.find(MANUAL).expect("the page on testing exists");
    let table = page.text.split("\n\n").find(|it| it.starts_with("| changed folder"));
    let table = table.expect("the page has the table");
    let folders = tree.0.iter().filter(|it| it.name() == "Cargo.toml").map(|it| it.folder());
    folders
        .filter(|folder| folder.starts_with("crates/"))
        .chain(slow_stages(tree))
        .filter(|name| !table.contains(&format!("`{name}`")))
        .map(|name| page.violation(1, format!("the table of changed folders lacks `{name}`")))
        .collect()
}

#[test]
fn the_table_of_changed_folders_has_every_crate_and_slow_stage() {
    tree::assert_none(&check_table(&Tree::repository()));
}

#[test]
fn a_gap_in_that_table_is_found() {
    let tree = Tree::with_files(&[
        (STAGES, "slow=(docs)\nrelease_checks=(fips)"),
        ("crates/a/Cargo.toml", ""),
        ("crates/b/Cargo.toml", ""),
        (MANUAL, "`fips`\n\n| changed folder |\n| `crates/a` | `docs` |"),
    ]);
    tree::assert_found(&check_table(&tree), &["`crates/b`", "`fips`"]);
}

#[test]
fn every_slow_stage_runs_weekly() {
    tree::assert_none(&check_weekly(&Tree::repository()));
}

#[test]
fn an_unscheduled_stage_is_found() {
    let tree = Tree::with_files(&[
        (STAGES, "slow=(cloud-slow cloud)\nrelease_checks=(fips windows kubernetes)"),
        (WEEKLY, "# cloud\n  - cloud-slow fips"),
    ]);
    tree::assert_found(&check_weekly(&tree), &["`cloud`", "`windows`"]);
}

#[test]
fn every_listed_slow_test_exists() {
    tree::assert_none(&check(&Tree::repository()));
}

#[test]
fn an_outdated_name_is_found() {
    let tree = Tree::with_files(&[
        (LIST, "# Long runs\nlong = [\n\"slow::\",\n\"present\",\n\"renamed\",\n]"),
        ("tests/a.rs", "// renamed\nfn is_present() {}"),
    ]);
    tree::assert_found(&check(&tree), &["`renamed`"]);
}
