//! Each line of the list of slow tests selects a test. After a rename, that test would silently run in `make test`.

use crate::tree::{Tree, Violation};

const LIST: &str = "tests/support/slow-tests.txt";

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
