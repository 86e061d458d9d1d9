//! A target without tests has `test = false`, so that no test program is linked for it. A test in such a target would never run.

use crate::tidy::reach::reached_from;
use crate::tidy::tree::{self, File, Tree, Violation};

/// The roots of a manifest's targets that are not built as tests.
fn untested_roots(manifest: &File) -> impl Iterator<Item = String> {
    let tables = manifest.text.split("\n[");
    tables.filter(|table| table.lines().any(|line| line == "test = false")).map(|table| {
        let path = table.lines().find_map(|line| line.strip_prefix("path = \"")?.strip_suffix('"'));
        let default = if table.starts_with("lib]") { "src/lib.rs" } else { "src/main.rs" };
        format!("{}/{}", manifest.folder(), path.unwrap_or(default))
    })
}

fn check(tree: &Tree) -> Vec<Violation> {
    let manifests = tree.0.iter().filter(|file| file.name() == "Cargo.toml");
    let untested = reached_from(tree, &Vec::from_iter(manifests.flat_map(untested_roots)));
    let mut violations = Vec::new();
    for file in tree.0.iter().filter(|file| untested.contains(&file.path)) {
        for (number, line) in file.lines() {
            if ["#[test", "#[tokio::test"].iter().any(|it| line.trim().starts_with(it)) {
                violations.push(file.violation(number, "never runs: remove `test = false`"));
            }
        }
    }
    violations
}

#[test]
fn every_test_is_in_a_target_that_is_tested() {
    tree::assert_none(&check(&Tree::repository()));
}

#[test]
fn a_test_that_would_never_run_is_found() {
    let tree = Tree::with_files(&[
        ("a/Cargo.toml", "[package]\n[lib]\ntest = false\n[[bin]]\npath = \"src/main.rs\""),
        ("a/src/lib.rs", "mod inner;"),
        ("a/src/inner.rs", "fn f() {}\n    #[test]"),
        ("a/src/main.rs", "#[test]"),
    ]);
    tree::assert_found(&check(&tree), &["a/src/inner.rs:2"]);
}
