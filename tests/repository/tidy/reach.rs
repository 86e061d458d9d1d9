//! No dead files: every Rust file belongs to a crate, every script has a caller, and every page is linked.

use std::collections::BTreeSet;

use crate::tidy::markdown::{links, resolve};
use crate::tidy::tree::{self, File, Tree, Violation, code, has_word};

/// The crate roots of all libraries, programs and tests.
fn roots(tree: &Tree) -> Vec<String> {
    let mut roots = Vec::new();
    for manifest in tree.0.iter().filter(|file| file.name() == "Cargo.toml") {
        let folder = manifest.folder();
        let inside = |path: &str| match folder {
            "" => path.to_owned(),
            folder => format!("{folder}/{path}"),
        };
        roots.extend(["src/lib.rs", "src/main.rs", "build.rs"].map(inside));
        for (_, line) in manifest.lines() {
            if let Some(path) =
                line.strip_prefix("path = \"").and_then(|rest| rest.strip_suffix('"'))
            {
                roots.push(inside(path));
            }
        }
        let skipped = usize::from(manifest.text.contains("\nautotests = false"));
        for kind in ["tests", "benches", "examples", "src/bin"].map(inside).iter().skip(skipped) {
            for file in tree.0.iter().filter(|file| file.is_rust()) {
                let subfolder = file.folder().strip_prefix(kind);
                let main = file.name() == "main.rs"
                    && subfolder.is_some_and(|rest| rest.matches('/').count() == 1);
                if subfolder == Some("") || main {
                    roots.push(file.path.clone());
                }
            }
        }
    }
    roots
}

/// The paths to which a file's `mod x;` declarations can refer.
fn modules(file: &File, is_root: bool) -> Vec<String> {
    let stem = file.name().trim_end_matches(".rs");
    let folder = file.folder();
    let folder =
        if is_root || stem == "mod" { folder.to_owned() } else { format!("{folder}/{stem}") };
    let mut found = Vec::new();
    let mut given = Vec::new();
    for (_, line) in file.lines() {
        // `#[path = "x"]`, or one `#[cfg_attr(condition, path = "x")]` per platform.
        let attribute = line.trim().strip_prefix("#[").and_then(|it| it.split_once("path = \""));
        if let Some((path, _)) = attribute.and_then(|(_, rest)| rest.split_once('"')) {
            given.extend(resolve(file, path));
        }
        let code = code(line);
        let Some(head) = code.trim().strip_suffix(';') else { continue };
        let words: Vec<_> = head.split_whitespace().collect();
        if let [.., "mod", name] = words.as_slice() {
            if given.is_empty() {
                found.extend([format!("{folder}/{name}.rs"), format!("{folder}/{name}/mod.rs")]);
            }
            found.append(&mut given);
        }
    }
    found
}

/// The files of the crates that have these roots.
pub(super) fn reached_from(tree: &Tree, roots: &[String]) -> BTreeSet<String> {
    let mut pending = roots.to_vec();
    let mut reached = BTreeSet::new();
    while let Some(path) = pending.pop() {
        if let Some(file) = tree.find(&path).filter(|_| reached.insert(path.clone())) {
            pending.extend(modules(file, roots.contains(&path)));
        }
    }
    reached
}

fn check_rust(tree: &Tree) -> Vec<Violation> {
    let reached = reached_from(tree, &roots(tree));
    let dead = tree.0.iter().filter(|file| file.is_rust() && !reached.contains(&file.path));
    dead.map(|file| file.violation(1, "no crate has this module")).collect()
}

fn check_scripts(tree: &Tree) -> Vec<Violation> {
    let calls = |file: &File, script: &File| {
        let folder = script.folder().rsplit('/').next().unwrap_or_default();
        let called = file.text.contains(&script.path)
            || file.text.contains(&format!("/{folder}/{}", script.name()))
            || file.text.contains(&format!("\"{folder}/{}", script.name()))
            || (file.folder() == script.folder() && has_word(&file.text, script.name()));
        // `run-all` calls each guide's script by its folder's name.
        let by_name = file.path == "tests/clients/guides/run-all"
            && script.path == format!("tests/clients/guides/{folder}/run")
            && file.lines().any(|(_, line)| line.contains("programs=(") && line.contains(folder));
        called || by_name
    };
    let scripts = tree.0.iter().filter(|file| file.is_script() && file.path != ".ci/run");
    // Most callers are scripts, so searching those first avoids reading the whole tree for each one.
    let mut callers: Vec<_> = tree.0.iter().filter(|file| !file.is_page()).collect();
    callers.sort_by_key(|file| (!file.is_script(), file.text.len()));
    let dead = scripts.filter(|script| {
        !callers.iter().any(|file| file.path != script.path && calls(file, script))
    });
    dead.map(|script| script.violation(1, "nothing calls this script")).collect()
}

fn check_pages(tree: &Tree) -> Vec<Violation> {
    let mut pending = vec!["README.md".to_owned()];
    let mut reached = BTreeSet::new();
    while let Some(path) = pending.pop() {
        if let Some(page) = tree.find(&path).filter(|file| file.is_page())
            && reached.insert(path)
        {
            pending.extend(links(page).iter().filter_map(|(_, target)| resolve(page, target)));
        }
    }
    let dead = tree.0.iter().filter(|file| file.is_page() && !reached.contains(&file.path));
    dead.map(|page| page.violation(1, "no link leads here from README.md")).collect()
}

#[test]
fn every_rust_file_belongs_to_a_crate() {
    tree::assert_none(&check_rust(&Tree::repository()));
}

#[test]
fn every_script_has_a_caller() {
    tree::assert_none(&check_scripts(&Tree::repository()));
}

#[test]
fn every_page_is_linked() {
    tree::assert_none(&check_pages(&Tree::repository()));
}

#[test]
fn dead_rust_files_are_found() {
    let tree = Tree::with_files(&[
        ("crates/a/Cargo.toml", "[package]"),
        (
            "crates/a/src/lib.rs",
            "pub mod b;\nmod c;\n// mod dead;\n#[path = \"../odd/odd.rs\"]\n#[expect(x)]\nmod e;",
        ),
        ("crates/a/src/b.rs", "mod inner;"),
        ("crates/a/src/b/inner.rs", ""),
        ("crates/a/src/c/mod.rs", ""),
        ("crates/a/odd/odd.rs", ""),
        ("crates/a/src/dead.rs", ""),
        ("crates/a/tests/one.rs", ""),
        ("crates/a/tests/two/main.rs", "mod part;"),
        ("crates/a/tests/two/part.rs", ""),
        ("crates/a/tests/two/dead.rs", ""),
        ("crates/b/Cargo.toml", "[package]\nautotests = false"),
        ("crates/b/tests/unlisted.rs", ""),
        ("tests/Cargo.toml", "[[test]]\npath = \"hsm/daemon/start.rs\""),
        ("tests/hsm/daemon/start.rs", "mod beside;"),
        ("tests/hsm/daemon/beside.rs", ""),
    ]);
    tree::assert_found(&check_rust(&tree), &["a/src/dead.rs", "two/dead.rs", "unlisted.rs"]);
}

#[test]
fn dead_scripts_are_found() {
    let script = "#!/bin/sh\n";
    let tree = Tree::with_files(&[
        (".ci/run", "#!/bin/sh\nmake test"),
        ("Makefile", "test:\n\ttests/support/stages"),
        ("tests/support/stages", "#!/bin/sh\n\"$here/abi/run\" tests/clients/guides/run-all"),
        ("tests/pkcs11/abi/run", script),
        ("tests/clients/guides/run-all", "#!/bin/sh\nprograms=(nginx java)"),
        ("tests/clients/guides/nginx/run", script),
        ("tests/clients/guides/forgotten/run", script),
        ("tests/dead", script),
        ("README.md", "# R\ntests/dead"),
    ]);
    tree::assert_found(&check_scripts(&tree), &["forgotten/run", "tests/dead"]);
}

#[test]
fn dead_pages_are_found() {
    let tree = Tree::with_files(&[
        ("README.md", "# R\n[docs](docs/README.md)"),
        ("docs/README.md", "# D\n[a](a.md)"),
        ("docs/a.md", "# A"),
        ("docs/dead.md", "# X\n[self](dead.md)"),
    ]);
    tree::assert_found(&check_pages(&tree), &["docs/dead.md"]);
}
