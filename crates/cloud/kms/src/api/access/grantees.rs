//! A key's grants, reduced to what each grantee may do.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use casemate_aws_wire::Result;
use casemate_database::Record as _;
use casemate_iam::policy::{Principal, PrincipalIds, PrincipalMatch};
use casemate_iam::{Caller, Named};
use serde_json::json;

use crate::grant_scan::unless_too_large;
use crate::model::grant::{Constraints, Grant, Terms};
use crate::model::grant_index::Grants;
use crate::model::root_arn;
use crate::state::{Kms, LoadedKey};

/// The combined grants to one principal. A user or role that was recreated under the same name has
/// another unique id, and so is another grantee.
struct Grantee {
    principal: Option<Principal>,
    ids: PrincipalIds,
    /// Maps each granted operation to its grant. Of several, one without conditions is preferred.
    operations: BTreeMap<String, Granted>,
}

/// A grant, as far as it concerns one operation.
pub(super) struct Granted {
    pub(super) id: String,
    /// What the grant demands of a request, in words.
    pub(super) conditions: Vec<String>,
}

/// Describes the constraints that apply to `operation`.
fn conditions(terms: &Terms, operation: &str) -> Vec<String> {
    let mut conditions = Vec::new();
    if let Some(Constraints { equals, subset, source_arn }) = &terms.constraints {
        for (verb, pairs) in [("is", equals), ("includes", subset)] {
            let describe = |it| format!("the encryption context {verb} {}", json!(it));
            conditions.extend(pairs.as_ref().map(describe));
        }
        conditions.extend(source_arn.as_ref().map(|it| format!("the service calls for {it}")));
    }
    if operation == "CreateGrant" {
        conditions.push("the new grant allows no more than this one".into());
    }
    conditions
}

/// All grantees of one key, by the name of the principal or service.
#[derive(Default)]
pub(super) struct Grantees(BTreeMap<String, Vec<Grantee>>);

/// A grant that permits an operation to a caller.
pub(super) struct Permit<'a> {
    pub(super) closeness: PrincipalMatch,
    pub(super) grant: &'a Granted,
}

impl Grantees {
    pub(super) async fn read(kms: &Kms, key: &LoadedKey) -> Result<Self> {
        let mut all = Self::default();
        let id = key.id();

        let mut add = |index: &Grants| {
            index.all().for_each(|grant| all.add(grant));
            ControlFlow::Continue(())
        };

        match unless_too_large(kms.grants.latest(&id).await)? {
            Some(index) => add(&index).break_value().unwrap_or_default(),
            None => kms.scan_grants(&id, "", add).await?,
        }
        Ok(all)
    }

    fn add(&mut self, grant: &Grant) {
        let terms = &grant.terms;
        let names = [&terms.grantee_principal, &terms.grantee_service_principal];
        let Some(name) = names.into_iter().flatten().next() else { return };
        let principal = Principal::parse(name);
        let ids = grant.principal_ids.only(name);

        let named = self.0.entry(name.clone()).or_default();
        let at = named.iter().position(|it| it.ids == ids).unwrap_or_else(|| {
            named.push(Grantee { principal, ids, operations: BTreeMap::new() });
            named.len() - 1
        });

        for operation in &terms.operations {
            let conditions = conditions(terms, operation);
            let known = named[at].operations.get(operation);
            if known.is_none_or(|it| conditions.is_empty() && !it.conditions.is_empty()) {
                let granted = Granted { id: grant.id.clone(), conditions };
                named[at].operations.insert(operation.clone(), granted);
            }
        }
    }

    pub(super) fn principals(&self) -> Vec<Named<'_>> {
        self.0
            .values()
            .flatten()
            .filter_map(|it| Some((it.principal.clone()?, &it.ids)))
            .collect()
    }

    /// The services among the grantees, each with its granted operations.
    pub(super) fn services(&self) -> impl Iterator<Item = (&str, &BTreeMap<String, Granted>)> {
        let all = self.0.iter().flat_map(|(name, named)| named.iter().map(move |it| (name, it)));
        all.filter(|(_, it)| it.principal.is_none())
            .map(|(name, it)| (name.as_str(), &it.operations))
    }

    pub(super) fn permits(&self, caller: &Caller, operation: &str) -> Vec<Permit<'_>> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let names = [&caller.arn, &caller.principal_arn, &root_arn(&caller.account)];
        let grantees = names.into_iter().filter_map(|it| self.0.get(it)).flatten();
        let permits = grantees.filter_map(|Grantee { principal, ids, operations }| {
            let grant = operations.get(operation)?;
            Some(Permit { closeness: principal.as_ref()?.matches(caller, ids), grant })
        });
        permits.filter(|it| it.closeness != PrincipalMatch::None).collect()
    }
}
