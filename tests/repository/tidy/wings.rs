//! Every crate is in one of four wings, which are the folders of `crates`. ARCHITECTURE.md describes each crate.

use crate::tidy::tree::{self, File, Tree, Violation};

/// Each wing, and the other wings that its crates and their tests may use.
const WINGS: [(&str, &[&str]); 4] =
    [("base", &[]), ("hsm", &["base"]), ("clients", &["base"]), ("cloud", &["clients", "base"])];

/// Each crate's wing, name and manifest.
fn crates(tree: &Tree) -> impl Iterator<Item = (&str, &str, &File)> {
    tree.0.iter().filter(|file| file.name() == "Cargo.toml").filter_map(|manifest| {
        let folder = manifest.folder().strip_prefix("crates/")?;
        let (wing, name) = folder.rsplit_once('/').unwrap_or(("", folder));
        Some((wing, name, manifest))
    })
}

fn check(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (wing, _, manifest) in crates(tree) {
        let Some((_, below)) = WINGS.iter().find(|(known, _)| *known == wing) else {
            violations.push(manifest.violation(1, "is in no wing"));
            continue;
        };
        for (number, line) in manifest.lines() {
            let ours = line.strip_prefix("casemate-").and_then(|it| it.split(['.', ' ']).next());
            let Some(used) = ours else { continue };
            let is_allowed = crates(tree)
                .any(|(other, name, _)| name == used && (other == wing || below.contains(&other)));
            if !is_allowed {
                violations.push(manifest.violation(number, format!("{wing} must not use {used}")));
            }
        }
    }
    violations
}

fn check_page(tree: &Tree) -> Vec<Violation> {
    let page = tree.find("ARCHITECTURE.md").expect("the page exists");
    let is_described = |wing: &str, name: &str| {
        let sections = page.text.split("\n#");
        let mut of_wing = sections.filter(|it| it.starts_with(&format!("## `crates/{wing}`")));
        let rows = of_wing.next().unwrap_or_default().lines();
        rows.filter_map(|row| row.split('|').nth(1)).any(|it| it.contains(&format!("`{name}`")))
    };
    crates(tree)
        .filter(|(wing, name, _)| !is_described(wing, name))
        .map(|(wing, name, _)| page.violation(1, format!("the table of {wing} lacks `{name}`")))
        .collect()
}

#[test]
fn wings_use_only_the_wings_below_them() {
    tree::assert_none(&check(&Tree::repository()));
}

#[test]
fn the_architecture_describes_each_crate_under_its_wing() {
    tree::assert_none(&check_page(&Tree::repository()));
}

#[test]
fn a_dependency_across_wings_and_a_crate_outside_them_are_found() {
    let tree = Tree::with_files(&[
        ("crates/base/crypto/Cargo.toml", ""),
        ("crates/hsm/hsm/Cargo.toml", "casemate-crypto.workspace = true"),
        (
            "crates/clients/sdk/Cargo.toml",
            "[dev-dependencies]\ncasemate-hsm = { workspace = true }",
        ),
        ("crates/cloud/kms/Cargo.toml", "casemate-sdk.workspace = true"),
        ("crates/new/Cargo.toml", ""),
        (
            "ARCHITECTURE.md",
            "# A\n### `crates/base`\n| `crypto`, `hsm` |\n### `crates/cloud`\n| `kms` |",
        ),
    ]);
    tree::assert_found(&check(&tree), &["clients must not use hsm", "new/Cargo.toml:1"]);
    tree::assert_found(&check_page(&tree), &["`hsm`", "`sdk`", "`new`"]);
}
