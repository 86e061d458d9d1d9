//! No leftovers: to-do markers without an issue, paths of a developer's machine, or silenced lints.

use crate::tidy::tree::{self, Tree, Violation, code, has_word};

/// To-do markers, each split in two so that this file contains none.
const MARKERS: [&str; 4] =
    [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("X", "XX"), concat!("HA", "CK")];

/// Path prefixes that exist only on developers' machines.
const LOCAL_PATHS: [&str; 4] =
    [concat!("/wo", "rk/"), concat!("/ro", "ot/"), concat!("/ho", "me/"), concat!("/tm", "p/w/")];

fn markers(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for file in &tree.0 {
        for (number, line) in file.lines() {
            let issue = line
                .split("issue ")
                .nth(1)
                .is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
            if let Some(marker) = MARKERS.iter().find(|marker| has_word(line, marker) && !issue) {
                violations.push(file.violation(number, format!("{marker} without `issue N`")));
            }
        }
    }
    violations
}

fn local_paths(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for file in &tree.0 {
        for (number, line) in file.lines() {
            let is_absolute = |(start, _): (usize, &str)| {
                let before = line.get(..start).and_then(|before| before.chars().next_back());
                !before.is_some_and(|letter| letter.is_alphanumeric() || "_}.-$~".contains(letter))
            };
            if let Some(prefix) =
                LOCAL_PATHS.iter().find(|prefix| line.match_indices(**prefix).any(is_absolute))
            {
                violations
                    .push(file.violation(number, format!("{prefix} exists on one machine only")));
            }
        }
    }
    violations
}

fn silenced(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for file in tree.0.iter().filter(|file| file.is_rust()) {
        for (number, line) in file.lines() {
            let attribute: String = code(line).split_whitespace().collect();
            if attribute.contains("#[allow(") || attribute.contains("#![allow(") {
                violations.push(file.violation(number, "use `expect` with a reason, not `allow`"));
            }
        }
    }
    violations
}

#[test]
fn every_marker_names_an_issue() {
    tree::assert_none(&markers(&Tree::repository()));
}

#[test]
fn no_local_path_is_committed() {
    tree::assert_none(&local_paths(&Tree::repository()));
}

#[test]
fn no_lint_is_silenced() {
    tree::assert_none(&silenced(&Tree::repository()));
}

#[test]
fn markers_without_an_issue_are_found() {
    let marker = MARKERS[0];
    let text = format!(
        "// {marker}: fix\n// {marker} (issue 7)\n// {marker}S are fine\n# {}\n",
        MARKERS[1]
    );
    let tree = Tree::with_files(&[("a.rs", &text)]);
    tree::assert_found(&markers(&tree), &["a.rs:1", "a.rs:4"]);
}

#[test]
fn local_paths_are_found() {
    let text = format!(
        "see {}x\nnet{}x\n\"{}me\"\n${{x}}{}",
        LOCAL_PATHS[0], LOCAL_PATHS[0], LOCAL_PATHS[2], LOCAL_PATHS[1]
    );
    let tree = Tree::with_files(&[("a.md", &text)]);
    tree::assert_found(&local_paths(&tree), &["a.md:1", "a.md:3"]);
}

#[test]
fn silenced_lints_are_found() {
    let text = "#[allow(dead_code)]\n#![allow(x)]\n// #[allow(x)]\n#[expect(x)]";
    let tree = Tree::with_files(&[("a.rs", text), ("a.md", text)]);
    tree::assert_found(&silenced(&tree), &["a.rs:1", "a.rs:2"]);
}
