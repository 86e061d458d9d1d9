//! Dependencies inside `crates/hsm/hsm` point one way.

use crate::tidy::tree::{self, Tree, Violation, code, has_word};

const ROOT: &str = "crates/hsm/hsm/src/";

/// The top-level modules, lowest first. Each may use only those before it.
const LAYERS: &str = "error entropy limits permissions x509 sealing state commands runtime handlers \
                      dispatch validator apply start deprecated";

fn check(tree: &Tree) -> Vec<Violation> {
    let layers: Vec<_> = LAYERS.split(' ').collect();
    let mut violations = Vec::new();
    for file in tree.0.iter().filter(|file| !file.is_test()) {
        let Some(path) = file.path.strip_prefix(ROOT).filter(|path| *path != "lib.rs") else {
            continue;
        };
        let module = path.split(['/', '.']).next().unwrap_or_default();
        let Some(rank) = layers.iter().position(|layer| *layer == module) else {
            violations.push(file.violation(0, "belongs to no layer"));
            continue;
        };
        for (number, line) in file.lines().take_while(|(_, line)| *line != "mod tests {") {
            let is_lower = |path: &str| {
                let first = path.split("::").next().unwrap_or_default();
                layers[..=rank].iter().any(|layer| has_word(first, layer))
            };
            let is_allowed = |used: &str| match used.strip_prefix('{') {
                Some(group) => group.split(',').all(is_lower),
                None => is_lower(used),
            };
            if !code(line).split("crate::").skip(1).all(is_allowed) {
                violations
                    .push(file.violation(number, "uses a higher layer, or a re-export of lib.rs"));
            }
        }
    }
    violations
}

#[test]
fn layers_depend_only_on_lower_layers() {
    tree::assert_none(&check(&Tree::repository()));
}

#[test]
fn an_upward_dependency_is_found() {
    let text = "use crate::sealing::A;\nuse crate::handlers::B;\nuse crate::{apply, limits};\nuse crate::Reader;";
    let tree = Tree::with_files(&[
        ("crates/hsm/hsm/src/state/a.rs", text),
        ("crates/hsm/hsm/src/b.rs", ""),
    ]);
    tree::assert_found(&check(&tree), &["a.rs:2", "a.rs:3", "a.rs:4", "no layer"]);
}
