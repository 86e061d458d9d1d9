//! Comments in the core use the terms of Raft, TLS and PKCS#11 (docs/internals/style.md).

use crate::tree::{Fault, Tree};

const CORE: [&str; 8] = [
    "crates/client/",
    "crates/cluster/",
    "crates/hsm/",
    "crates/hsmd/",
    "crates/pkcs11/",
    "crates/protocol/",
    "faults/",
    "simulation/",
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

fn check(tree: &Tree) -> Vec<Fault> {
    let mut faults = Vec::new();
    let core = tree.0.iter().filter(|file| CORE.iter().any(|part| file.path.starts_with(part)));
    for file in core.filter(|file| file.is_rust()) {
        for (number, line) in file.lines().filter(|(_, line)| line.trim_start().starts_with("//")) {
            let words = line.to_lowercase().replace([',', '.', ':', ';', '(', ')'], " ") + " ";
            for (phrase, term) in PHRASES {
                if words.contains(&format!(" {phrase} ")) {
                    faults.push(file.fault(number, format!("`{phrase}`: write {term}")));
                }
            }
        }
    }
    faults
}

#[test]
fn comments_use_standard_terms() {
    crate::tree::assert_none(&check(&Tree::ours()));
}

#[test]
fn a_nonstandard_phrase_is_found() {
    let tree =
        Tree::planted(&[("crates/hsm/src/a.rs", "/// It was taken out.\n// An outlet in use.")]);
    crate::tree::assert_found(&check(&tree), &["taken out"]);
}
