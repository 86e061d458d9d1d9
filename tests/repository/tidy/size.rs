//! Files stay small enough to review: 500 lines, or 800 for tests. In Rust, only lines of code
//! count.

use crate::tidy::tree::{self, File, Tree, Violation};

const LINES_MAX: usize = 500;
const TEST_LINES_MAX: usize = 800;
const BYTES_MAX: usize = 256 * 1024;

/// Exempt files, which are long because they are lists, tables or generated.
const EXEMPT: [(&str, &str); 4] = [
    ("CHANGELOG.md", "the changes of every release"),
    ("crates/base/protocol/src/error.rs", "each error: its text, its number, its retry class"),
    ("docs/reference/cloud-commands.md", "generated: the help of every command"),
    ("docs/reference/command-line.md", "generated: the help of every command"),
];

/// The extensions of handwritten files.
const EXTENSIONS: [&str; 8] = [".rs", ".c", ".h", ".java", ".py", ".sh", ".md", ".toml"];

/// Counts lines without the blank ones and `//` comments.
pub(super) fn lines_of_rust(text: &str) -> usize {
    let lines = text.lines().map(str::trim_start);
    lines.filter(|line| !line.is_empty() && !line.starts_with("//")).count()
}

/// Counts the lines to which the limits apply. Rust's blank lines and `//` comments are left out,
/// so that explaining a file never forces its author to split it.
fn counted_lines(file: &File) -> usize {
    if file.is_rust() { lines_of_rust(&file.text) } else { file.text.lines().count() }
}

fn check(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for file in &tree.0 {
        let exempt = EXEMPT.iter().any(|(path, _)| *path == file.path);
        let lines = counted_lines(file);
        let limit = if file.is_test() { TEST_LINES_MAX } else { LINES_MAX };
        let handwritten =
            file.is_script() || EXTENSIONS.iter().any(|extension| file.path.ends_with(extension));
        if handwritten && lines > limit && !exempt {
            violations.push(
                file.violation(lines, format!("{lines} lines are more than {limit}: split it")),
            );
        }
        if exempt && lines <= limit {
            violations.push(file.violation(lines, "is short enough: remove its exemption"));
        }
        if file.text.len() > BYTES_MAX {
            violations.push(
                file.violation(0, format!("{} bytes: too large to keep here", file.text.len())),
            );
        }
    }
    violations
}

#[test]
fn no_file_is_too_long() {
    tree::assert_none(&check(&Tree::repository()));
}

#[test]
fn a_long_file_is_found() {
    let long = "x\n".repeat(501);
    let test = "x\n".repeat(801);
    let tree = Tree::with_files(&[
        ("crates/a/src/lib.rs", &long),
        ("crates/a/tests/a.rs", &long),
        ("tests/a/run", &format!("#!/bin/sh\n{test}")),
        ("crates/base/protocol/src/error.rs", "short"),
        ("Cargo.lock", &test),
        ("data.bin", &"x".repeat(BYTES_MAX + 1)),
    ]);
    let expected = ["501 lines", "802 lines", "remove its exemption", "too large"];
    tree::assert_found(&check(&tree), &expected);
}

#[test]
fn blank_lines_and_comments_count_except_in_rust() {
    let full = "//! a\n\n    /// b\n  \n    // c\nx // d\n".repeat(LINES_MAX);
    let tree = Tree::with_files(&[
        ("crates/a/src/full.rs", &full),
        ("crates/a/src/long.rs", &format!("{full}x\n")),
        ("docs/long.md", &full),
    ]);

    tree::assert_found(&check(&tree), &["501 lines", "3000 lines"]);
}
