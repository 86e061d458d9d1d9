//! Collects the merge rules of all crates. Each crate declares how the records of its tables merge.

use std::collections::BTreeSet;
use std::sync::Arc;

use casemate_database::{Conflict, Ledger, Merge, Record as _, Rules};
use casemate_iam::InterimCalls;
use casemate_installation::Backend;
use casemate_installation::error::Result;

/// Returns the rules for `merge`, in the order in which they apply. The service cluster is used to
/// decrypt secrets only if `can_decrypt` is set.
pub(super) fn rules(backend: &Backend, merge: &mut Merge, can_decrypt: bool) -> Result<Vec<Rules>> {
    let Backend { config, database, driver, runtime, .. } = backend;
    let secrets = can_decrypt.then(|| backend.secrets());
    let calls = runtime.block_on(InterimCalls::read(database, merge))?;
    let material = runtime.block_on(casemate_kms::prepare_merge(merge, secrets.as_ref()))?;
    let clusters =
        casemate_control_plane::merge_rules(config.hsms.network, driver.inventory().is_some());
    Ok(in_order(calls, clusters, material))
}

/// Puts the rules in order. IAM comes first, so that revocations apply before a key returns, and no
/// key becomes usable by a caller who had lost access to it.
fn in_order(calls: InterimCalls, clusters: Vec<Rules>, material: BTreeSet<String>) -> Vec<Rules> {
    let calls = Arc::new(calls);
    let mut rules = casemate_iam::merge_rules(calls.clone());
    rules.extend(clusters);
    rules.extend(casemate_kms::merge_rules(material, calls));
    rules.extend(casemate_events::merge_rules());
    rules.extend([
        casemate_trail::merge_rules(),
        casemate_console::merge_rules(),
        Rules::quiet(&[Conflict::TABLE]),
        Rules::skipped(&[Ledger::TABLE]),
    ]);
    rules
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use ipnet::Ipv4Net;

    use super::*;
    use crate::schemas;

    fn all_rules() -> Vec<Rules> {
        let clusters = casemate_control_plane::merge_rules(Ipv4Net::default(), false);
        in_order(InterimCalls::default(), clusters, BTreeSet::new())
    }

    /// Finds the names of the schemas that the source files under `path` declare. It skips tests,
    /// and schemas without a table of records.
    fn declared_components(path: &Path) -> Vec<String> {
        if path.is_dir() && !path.ends_with("tests") {
            let entries = fs::read_dir(path).unwrap();
            return entries.flat_map(|it| declared_components(&it.unwrap().path())).collect();
        }
        if path.extension().is_none_or(|it| it != "rs") || path.ends_with("tests.rs") {
            return Vec::new();
        }

        let text = fs::read_to_string(path).unwrap();
        let declarations =
            text.split("component: \"").skip(1).map(|it| it.split(';').next().unwrap());
        let with_tables = declarations.filter(|it| it.contains("Tables(") || it.contains("Table("));
        with_tables.map(|it| it.split('"').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn every_table_has_one_rule() {
        let mut declared = declared_components(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
        let mut listed = Vec::from_iter(schemas::all().iter().map(|it| it.component));
        declared.sort();
        listed.sort_unstable();
        assert_eq!(declared, listed, "add each schema to the SCHEMAS of its crate");

        let mut tables = Vec::from_iter(schemas::all().iter().flat_map(|it| it.tables()));
        let mut ruled = Vec::from_iter(all_rules().iter().flat_map(Rules::tables).copied());
        tables.sort_unstable();
        ruled.sort_unstable();
        assert_eq!(tables, ruled, "add each table to the merge_rules of its crate");
    }

    #[test]
    fn every_rule_merges_its_tables_and_names_only_members_that_exist() {
        let mistakes = Vec::from_iter(all_rules().iter().flat_map(|it| it.mistakes().unwrap()));
        assert!(mistakes.is_empty(), "{mistakes:#?}");
    }
}
