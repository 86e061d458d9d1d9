//! Every link resolves, and every page has one title.

use crate::tidy::markdown::{anchors, headings, links, resolve};
use crate::tidy::tree::{self, Tree, Violation};

fn check_links(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for page in tree.0.iter().filter(|file| file.is_page()) {
        for (number, target) in links(page) {
            let Some(path) = resolve(page, &target) else { continue };
            let folder = format!("{path}/");
            let linked = tree.find(&path);
            if linked.is_none() && !tree.0.iter().any(|file| file.path.starts_with(&folder)) {
                violations.push(page.violation(number, format!("{target} does not exist")));
            }
            if let (Some((_, anchor)), Some(linked)) = (target.split_once('#'), linked)
                && !anchors(linked).iter().any(|known| known == anchor)
            {
                violations.push(page.violation(number, format!("{path} has no heading #{anchor}")));
            }
        }
    }
    violations
}

fn check_titles(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for page in tree.0.iter().filter(|file| file.is_page()) {
        let titles: Vec<_> =
            headings(page).into_iter().filter(|(_, level, _)| *level == 1).collect();
        if titles.first().is_none_or(|(number, ..)| *number != 1) {
            violations.push(page.violation(1, "does not begin with a title"));
        }
        violations.extend(
            titles.iter().skip(1).map(|(number, ..)| page.violation(*number, "a second title")),
        );
    }
    violations
}

#[test]
fn every_link_resolves() {
    tree::assert_none(&check_links(&Tree::repository()));
}

#[test]
fn every_page_has_one_title() {
    tree::assert_none(&check_titles(&Tree::repository()));
}

#[test]
fn broken_links_are_found() {
    let index = "# Index\n[a](a.md) [b](b.md) [c](../x/) [d](a.md#two-words-1) [e](a.md#three)\n\
                 [f](https://example.org/) `[g](g.md)` [h](#index)\n```\n[i](i.md)\n```\n[j](../j)";
    let tree = Tree::with_files(&[
        ("docs/README.md", index),
        ("docs/a.md", "# A\n## Two `words`!\n## Two words"),
        ("x/y.rs", ""),
    ]);
    let expected = ["b.md does not exist", "no heading #three", "../j does not exist"];
    tree::assert_found(&check_links(&tree), &expected);
}

#[test]
fn missing_and_second_titles_are_found() {
    let tree = Tree::with_files(&[
        ("a.md", "# A\n```sh\n# a comment\n```\n# B"),
        ("b.md", "words\n\n## B"),
        ("c.md", "# C\n## D"),
    ]);
    tree::assert_found(&check_titles(&tree), &["a.md:5", "b.md:1"]);
}
