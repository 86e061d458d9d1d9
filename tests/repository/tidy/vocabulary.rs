//! Comments and function names in the core and its tests use the terms of Raft, TLS and PKCS#11 (docs/internals/style.md).

use crate::tidy::tree::{self, Tree, Violation};

const CORE: [&str; 9] = [
    "crates/clients/client/",
    "crates/hsm/cluster/",
    "crates/hsm/hsm/",
    "crates/hsm/hsmd/",
    "crates/clients/pkcs11/",
    "crates/base/protocol/",
    "faults/",
    "simulation/",
    "tests/",
];

/// Each phrase with the term to use instead.
const PHRASES: [(&str, &str); 17] = [
    ("anew", "again, or rotate"),
    ("customer's word", "authorization"),
    ("cut off", "partitioned, or truncated"),
    ("design §", "a page of the manual"),
    ("kept out", "fenced"),
    ("let in", "admitted"),
    ("lies on the disk", "is stored"),
    ("lives twice", "is cloned"),
    ("log-in", "login"),
    ("luck", "randomness"),
    ("see to", "maintain"),
    ("somebody", "the subject's name"),
    ("stranger", "unauthenticated peer"),
    ("taken away", "revoked"),
    ("taken out", "removed"),
    ("the one that leads", "the leader"),
    ("whoever", "the subject's name"),
];

/// The words of a comment line or of a private function's name, each between spaces.
fn words(line: &str) -> Option<String> {
    let line = line.trim_start();
    let text = match line.strip_prefix("fn ") {
        Some(signature) => signature.split(['(', '<']).next()?.replace('_', " "),
        None => line.strip_prefix("//")?.to_lowercase(),
    };
    Some(format!(" {} ", text.replace([',', '.', ':', ';', '(', ')'], " ")))
}

fn check(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    let core = tree.0.iter().filter(|file| CORE.iter().any(|part| file.path.starts_with(part)));
    for file in core.filter(|file| file.is_rust()) {
        for (number, line) in file.lines() {
            let Some(words) = words(line) else { continue };
            for (phrase, term) in PHRASES {
                if words.contains(&format!(" {phrase} ")) {
                    violations.push(file.violation(number, format!("`{phrase}`: write {term}")));
                }
            }
        }
    }
    violations
}

#[test]
fn comments_and_names_use_standard_terms() {
    tree::assert_none(&check(&Tree::repository()));
}

#[test]
fn a_nonstandard_phrase_is_found() {
    let tree = Tree::with_files(&[
        ("crates/hsm/hsm/src/a.rs", "/// It was taken out.\n// An outlet in use."),
        ("tests/a/b.rs", "fn a_stranger_is_refused(whoever: u8) {}"),
    ]);
    tree::assert_found(&check(&tree), &["taken out", "stranger"]);
}
