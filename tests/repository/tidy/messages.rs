//! The page of log messages names those that the programs write.

use crate::markdown::{cells, prose};
use crate::tree::{Fault, File, Tree};

const PAGE: &str = "docs/operate/logs.md";
const LEVELS: [&str; 4] = ["error", "warn", "info", "debug"];

/// What stands between quotes in a cell; `…` is what follows from the moment.
fn named(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2).map(|span| span.trim_end_matches('…').trim_end())
}

fn check(tree: &Tree) -> Vec<Fault> {
    let page = tree.find(PAGE).expect("the page of log messages");
    let programs: Vec<&File> =
        tree.0.iter().filter(|file| file.is_rust() && !file.is_test()).collect();
    let rows = prose(page).filter_map(|(number, line)| Some((number, cells(line)?)));
    let rows = rows.filter(|(_, cells)| LEVELS.contains(&cells.first().map_or("", String::as_str)));
    let mut faults = Vec::new();
    for (number, cells) in rows {
        for message in cells.get(1).into_iter().flat_map(|cell| named(cell)) {
            if !programs.iter().any(|file| file.text.contains(&format!("\"{message}"))) {
                faults.push(page.fault(number, format!("no program writes `{message}`")));
            }
        }
    }
    faults
}

#[test]
fn messages_that_are_explained_are_written() {
    crate::tree::assert_none(&check(&Tree::ours()));
}

#[test]
fn messages_that_nobody_writes_are_found() {
    let tree = Tree::planted(&[
        (
            PAGE,
            "| level | message |\n| --- | --- |\n| warn | `gone`, `here: …` |\n| info | `there` |",
        ),
        ("crates/a/src/lib.rs", "warn!(\"here: {cause}\"); info!(\"there\");"),
    ]);
    crate::tree::assert_found(&check(&tree), &["gone"]);
}
