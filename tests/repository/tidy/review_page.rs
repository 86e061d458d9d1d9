//! The page for reviewers matches the code: it has every crate with about its size, and names each
//! place with certificate verification or `unsafe`. `evidence.rs` checks the tests that it cites.

use crate::tidy::markdown::{cells, code_spans, headings, prose};
use crate::tidy::size::lines_of_rust;
use crate::tidy::tree::{self, File, Tree, Violation, code, has_word};

const PAGE: &str = "docs/security/review.md";
const CRATES: &str = "Which crates can see a key";
const CERTIFICATES: &str = "Certificate verification";
const UNSAFE: &str = "Unsafe code";

/// A size may differ from the truth by one part in this many, so that few changes touch the page.
const MARGIN: usize = 5;

/// What marks a file that decides for itself which certificates to accept.
const VERIFIERS: [&str; 4] =
    ["ServerCertVerifier for ", "ClientCertVerifier for ", "PathValidator {", "ssl.CERT_NONE"];

/// The files that are shipped, as opposed to tests, benchmarks and pages.
fn product(tree: &Tree) -> impl Iterator<Item = &File> {
    tree.0.iter().filter(|file| {
        let is_shipped = file.path.starts_with("crates/") || file.path.starts_with("packaging/");
        is_shipped && !file.is_test() && !file.is_page()
    })
}

/// Whether `file` is `path`, or is inside the folder `path`.
fn is_within(file: &File, path: &str) -> bool {
    file.path.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether the line with this number is in the second-level section `title`.
fn is_in_section(page: &File, number: usize, title: &str) -> bool {
    let last = headings(page).into_iter().rfind(|(line, level, _)| *line < number && *level == 2);
    last.is_some_and(|(_, _, text)| text == title)
}

/// The code spans that name a file or folder of the product, with their line numbers.
fn paths(page: &File) -> impl Iterator<Item = (usize, String)> {
    code_spans(page).into_iter().filter(|(_, span)| {
        (span.starts_with("crates/") || span.starts_with("packaging/")) && !span.contains("::")
    })
}

fn paths_in(page: &File, title: &str) -> Vec<String> {
    let inside = paths(page).filter(|(number, _)| is_in_section(page, *number, title));
    inside.map(|(_, path)| path).collect()
}

/// The lines of code in a crate's `src`, without the module of unit tests that ends a file.
fn size(tree: &Tree, folder: &str) -> usize {
    let sources = format!("{folder}/src");
    product(tree)
        .filter(|file| file.is_rust() && is_within(file, &sources))
        .filter_map(|file| file.text.split("#[cfg(test)]\nmod tests {").next())
        .map(lines_of_rust)
        .sum()
}

fn check_sizes(tree: &Tree, page: &File) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (number, line) in prose(page).filter(|(number, _)| is_in_section(page, *number, CRATES)) {
        let row = cells(line).unwrap_or_default();
        let [crates, stated, ..] = row.as_slice() else { continue };

        let actual: usize = crates.split('`').skip(1).step_by(2).map(|it| size(tree, it)).sum();
        let stated: usize = stated.replace(',', "").parse().unwrap_or(0);
        if stated.abs_diff(actual) * MARGIN > actual {
            violations.push(page.violation(number, format!("these crates have {actual} lines")));
        }
    }
    violations
}

fn check_omissions(tree: &Tree, page: &File) -> Vec<Violation> {
    let crates = paths_in(page, CRATES);
    let verifiers = paths_in(page, CERTIFICATES);
    let unsafe_places = paths_in(page, UNSAFE);

    let mut violations = Vec::new();
    for file in product(tree) {
        let mut require = |section: &str, is_listed: bool| {
            if !is_listed {
                violations.push(file.violation(1, format!("is not under \"{section}\" in {PAGE}")));
            }
        };

        if file.name() == "Cargo.toml" {
            require(CRATES, crates.iter().any(|it| it == file.folder()));
        }
        if VERIFIERS.iter().any(|mark| file.text.contains(mark)) {
            require(CERTIFICATES, verifiers.contains(&file.path));
        }
        if file.is_rust() && file.lines().any(|(_, line)| has_word(&code(line), "unsafe")) {
            require(UNSAFE, unsafe_places.iter().any(|it| is_within(file, it)));
        }
    }
    violations
}

fn check_paths(tree: &Tree, page: &File) -> Vec<Violation> {
    paths(page)
        .filter(|(_, path)| !tree.0.iter().any(|file| is_within(file, path)))
        .map(|(number, path)| page.violation(number, format!("{path} does not exist")))
        .collect()
}

fn check(tree: &Tree) -> Vec<Violation> {
    let page = tree.find(PAGE).expect("the page for reviewers exists");
    [check_sizes, check_omissions, check_paths].iter().flat_map(|it| it(tree, page)).collect()
}

#[test]
fn the_page_for_reviewers_matches_the_code() {
    tree::assert_none(&check(&Tree::repository()));
}

#[test]
fn a_stale_page_for_reviewers_is_found() {
    let page = "# R\n## Which crates can see a key\n| crates | lines |\n| --- | --- |\n\
                | `crates/a`, `crates/b` | 1,100 |\n| `crates/c` | 130 |\n\
                ## Certificate verification\n`crates/a/src/tls.rs` `crates/a/src/gone.rs`\n\
                ## Unsafe code\n`crates/b` `crates/c/src/tls.rs`";
    let hundred = "x\n".repeat(100);
    let with_tests = format!("{hundred}#[cfg(test)]\nmod tests {{\n{hundred}");
    let verifier = "impl ServerCertVerifier for A {}";
    let tree = Tree::with_files(&[
        (PAGE, page),
        ("crates/a/Cargo.toml", ""),
        ("crates/a/src/lib.rs", &hundred.repeat(10)),
        ("crates/a/src/tls.rs", verifier),
        ("crates/a/src/tests.rs", &format!("{verifier}\nunsafe {{}}\n{}", hundred.repeat(10))),
        ("crates/b/src/lib.rs", "unsafe {}"),
        ("crates/c/src/lib.rs", &with_tests),
        ("crates/c/src/tls.rs", verifier),
        ("crates/bb/Cargo.toml", ""),
        ("crates/bb/src/lib.rs", "unsafe {}"),
    ]);

    let expected = [
        "review.md:6: these crates have 101 lines",
        "crates/c/src/tls.rs:1: is not under \"Certificate verification\"",
        "crates/bb/Cargo.toml:1",
        "crates/bb/src/lib.rs:1: is not under \"Unsafe code\"",
        "gone.rs does not exist",
    ];
    tree::assert_found(&check(&tree), &expected);
}
