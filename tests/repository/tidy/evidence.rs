//! Every test that a security page cites exists, and each row of its tables cites one or says `not built`.

use crate::tidy::markdown::{cells, code_spans, prose};
use crate::tidy::tree::{self, File, Tree, Violation};

/// Splits `path/to/file::name`.
fn reference(span: &str) -> Option<(&str, &str)> {
    let (path, name) = span.split_once("::")?;
    (path.contains('/') && !path.contains(' ')).then_some((path, name))
}

fn exists(tree: &Tree, path: &str, name: &str) -> bool {
    let Some(file) = tree.find(path) else { return false };
    if file.is_rust() {
        let last = name.rsplit("::").next().unwrap_or(name);
        // A test function, or a case from which a macro generates one.
        return file.text.contains(&format!("fn {last}("))
            || file.text.contains(&format!("{last}:"));
    }
    file.text.contains(name)
}

fn pages(tree: &Tree) -> impl Iterator<Item = &File> {
    let cites = |path: &str| path.starts_with("docs/security/") || path == "docs/operate/fips.md";
    tree.0.iter().filter(move |file| file.is_page() && cites(&file.path))
}

fn check_tests(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for page in pages(tree) {
        for (number, span) in code_spans(page) {
            if let Some((path, name)) = reference(&span)
                && !exists(tree, path, name)
            {
                violations.push(page.violation(number, format!("there is no test {span}")));
            }
        }
    }
    violations
}

/// Checks the tables whose last column is headed `test`.
fn check_rows(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for page in pages(tree) {
        let mut inside = false;
        for (number, line) in prose(page) {
            let Some(cells) = cells(line) else {
                inside = false;
                continue;
            };
            let last = cells.last().map_or("", String::as_str);
            if ["test", "tests"].contains(&last) {
                inside = true;
            } else if inside && !last.starts_with("---") {
                let named =
                    last.split('`').skip(1).step_by(2).any(|span| reference(span).is_some());
                // An issue number would outlive the issue, and make a finished feature look missing.
                if last.contains("issue ") || (!named && last != "not built") {
                    violations.push(
                        page.violation(number, "names no test, and does not say `not built`"),
                    );
                }
            }
        }
    }
    violations
}

#[test]
fn every_cited_test_exists() {
    tree::assert_none(&check_tests(&Tree::repository()));
}

#[test]
fn every_row_cites_a_test() {
    tree::assert_none(&check_rows(&Tree::repository()));
}

#[test]
fn missing_tests_are_found() {
    let page = "# T\n`crates/a/src/b.rs::tests::is_there` `crates/a/src/b.rs::is_gone` `x::y`\n\
                `tests/run::some words` `tests/run::other words` `tests/none::a`";
    let tree = Tree::with_files(&[
        ("docs/security/t.md", page),
        ("crates/a/src/b.rs", "fn is_there() {}"),
        ("tests/run", "check 'some words'"),
    ]);
    let expected = ["b.rs::is_gone", "tests/run::other words", "tests/none::a"];
    tree::assert_found(&check_tests(&tree), &expected);
}

#[test]
fn rows_without_a_test_are_found() {
    let page = "# T\n| what | test |\n| --- | --- |\n| a | `a/b.rs::c` |\n| b | later |\n| c | not built |\n| d | `a/b.rs::c`; more HSMs: issue 6 |\n\n\
                | x | y |\n| --- | --- |\n| no | test |\n";
    let tree = Tree::with_files(&[("docs/security/t.md", page)]);
    tree::assert_found(&check_rows(&tree), &["t.md:5", "t.md:7"]);
}
