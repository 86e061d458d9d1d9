//! A user's page states its facts itself. It sends its reader to no source or test file, because
//! the packages do not install those, and it shows no variable that exists for the tests.

use crate::tidy::tree::{self, File, Tree, Violation, has_word};

/// The folders and pages under `docs/` whose readers work with the code or the tests.
const EXEMPT: [&str; 4] =
    ["docs/internals/", "docs/security/review.md", "docs/security/threats.md", "docs/tested.md"];

/// This page may cite a test, as `path::name`, to show that a requirement is met.
const SECURITY_POLICY: &str = "docs/operate/fips.md";

/// The variables that only tests and build scripts set. To give a page's commands an address or a
/// path of their own, a test replaces the value that the page shows.
const TEST_VARIABLES: [&str; 6] = [
    "CASEMATE_BIN",
    NETWORK,
    "CASEMATE_PAGE",
    "CASEMATE_TEST_CONTROL",
    "CASEMATE_TEST_ROUNDS",
    "EXPORTER",
];

/// The default of the `dev` commands' `--network`. Their help names it, and so may `HELP_PAGES`.
const NETWORK: &str = "CASEMATE_NETWORK";
const HELP_PAGES: [&str; 2] =
    ["docs/reference/cloud-commands.md", "docs/reference/command-line.md"];

fn is_for_users(file: &File) -> bool {
    let path = file.path.as_str();
    let is_manual = path.starts_with("docs/") || ["README.md", "SECURITY.md"].contains(&path);
    file.is_page() && is_manual && !EXEMPT.iter().any(|exempt| path.starts_with(exempt))
}

/// The words of a line that could be paths, whether in links, code or prose.
fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|letter: char| !letter.is_alphanumeric() && !"_-./:".contains(letter))
        .map(|word| word.trim_end_matches(['.', ':']))
}

/// Whether `word` names source code or a test. Pages, samples and other sites' files do not count.
fn is_source(word: &str) -> bool {
    let path = word.split("::").next().unwrap_or(word);
    let is_under = |folder: &str| path.split('/').rev().skip(1).any(|part| part == folder);
    let is_allowed = path.contains("://") || path.ends_with(".md") || is_under("examples");
    !is_allowed && (path.ends_with(".rs") || is_under("crates") || is_under("tests"))
}

fn check_paths(page: &File) -> Vec<Violation> {
    let is_evidence = |word: &str| page.path == SECURITY_POLICY && word.contains("::");

    let mut violations = Vec::new();
    for (number, line) in page.lines() {
        for word in words(line).filter(|word| is_source(word) && !is_evidence(word)) {
            let message = format!("{word}: state the fact here, or link to a sample");
            violations.push(page.violation(number, message));
        }
    }
    violations
}

fn check_variables(page: &File) -> Vec<Violation> {
    let is_help = |name: &str| name == NETWORK && HELP_PAGES.contains(&page.path.as_str());

    let mut violations = Vec::new();
    for (number, line) in page.lines() {
        for name in TEST_VARIABLES.iter().filter(|name| has_word(line, name) && !is_help(name)) {
            let message = format!("{name} is for tests: show a value, and let the test replace it");
            violations.push(page.violation(number, message));
        }
    }
    violations
}

fn check(tree: &Tree) -> Vec<Violation> {
    let pages = tree.0.iter().filter(|file| is_for_users(file));
    pages
        .flat_map(|page| check_paths(page).into_iter().chain(check_variables(page)))
        .collect()
}

#[test]
fn no_users_page_depends_on_the_source_or_the_tests() {
    tree::assert_none(&check(&Tree::repository()));
}

#[test]
fn paths_of_source_and_tests_are_found() {
    let page = "[a](../crates/a/src/list.txt) and `java/tests/A.java`. See main.rs.\n\
                [b](../crates/a/examples/b.rs) [c](../tests/README.md#c) https://docs.rs the tests";
    let policy = "`tests/a.rs::is_met`\n[d](../../tests/d.txt)";
    let tree = Tree::with_files(&[
        ("docs/a.md", page),
        ("docs/internals/a.md", page),
        ("README.md", "`tests/a.rs::is_met`"),
        (SECURITY_POLICY, policy),
    ]);

    let expected = ["list.txt", "A.java", "main.rs", "README.md:1", "fips.md:2"];
    tree::assert_found(&check(&tree), &expected);
}

#[test]
fn variables_of_tests_are_found() {
    let page =
        "```sh\nx 127.${CASEMATE_NETWORK:-0}.0.1\nx $EXPORTER\nCASEMATE_EXPORTER_LISTEN=\n```";
    let tree = Tree::with_files(&[("docs/a.md", page), (HELP_PAGES[0], page)]);

    tree::assert_found(&check(&tree), &["a.md:2", "a.md:3", "cloud-commands.md:3"]);
}
