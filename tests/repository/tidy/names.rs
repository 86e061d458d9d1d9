//! No catch-all names: a file's or module's name says what it contains.

use crate::tidy::tree::{self, Tree, Violation};

const REFUSED: [&str; 8] =
    ["util", "utils", "helper", "helpers", "common", "misc", "manager", "managers"];

fn check(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for file in &tree.0 {
        for part in file.path.split('/') {
            let stem = part.split('.').next().unwrap_or(part);
            if REFUSED.contains(&stem) {
                violations.push(file.violation(0, format!("`{stem}` does not say what is in it")));
            }
        }
        for (number, line) in file.lines().filter(|_| file.is_rust()) {
            let mut words = line.split_whitespace().skip_while(|word| word.starts_with("pub"));
            if let (Some("mod"), Some(name)) = (words.next(), words.next())
                && REFUSED.contains(&name.trim_end_matches(';'))
            {
                violations.push(
                    file.violation(number, format!("module {name} does not say what is in it")),
                );
            }
        }
    }
    violations
}

#[test]
fn no_name_is_a_catch_all() {
    tree::assert_none(&check(&Tree::repository()));
}

#[test]
fn catch_all_names_are_found() {
    let tree = Tree::with_files(&[
        ("crates/a/src/utils.rs", ""),
        ("crates/a/src/common/x.rs", ""),
        ("crates/a/src/lib.rs", "pub(crate) mod helpers {\n}\nmod manager;\nmod uncommon;"),
    ]);
    let expected = ["`utils`", "`common`", "module helpers", "module manager"];
    tree::assert_found(&check(&tree), &expected);
}
