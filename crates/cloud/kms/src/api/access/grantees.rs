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

/// The most grants that are described for one grantee and operation. The others are only counted.
const CITED_MAX: usize = 4;

/// The combined grants to one principal. A user or role that was recreated under the same name has
/// another unique id, and so is another grantee.
pub(super) struct Grantee {
    principal: Option<Principal>,
    ids: PrincipalIds,
    /// The id of the grantee's first grant, which identifies the grantee.
    pub(super) first_grant: String,
    pub(super) grant_count: usize,
    operations: BTreeMap<String, Granting>,
}

impl Grantee {
    pub(super) fn granting(&self, operation: &str) -> Option<&Granting> {
        self.operations.get(operation)
    }
}

/// The grants that give one grantee one operation.
#[derive(Default)]
pub(super) struct Granting {
    /// Those without conditions come first.
    pub(super) cited: Vec<Granted>,
    pub(super) uncited: usize,
}

impl Granting {
    fn add(&mut self, grant: Granted) {
        self.cited.push(grant);
        self.cited.sort_by_key(|it| !it.conditions.is_empty());
        self.uncited += self.cited.len().saturating_sub(CITED_MAX);
        self.cited.truncate(CITED_MAX);
    }

    pub(super) fn is_unconditional(&self) -> bool {
        self.cited.iter().any(|it| it.conditions.is_empty())
    }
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

/// The grants of one grantee that permit an operation to a caller.
pub(super) struct Permit<'a> {
    pub(super) closeness: PrincipalMatch,
    pub(super) grantee: &'a Grantee,
    pub(super) grants: &'a Granting,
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
            let first_grant = grant.id.clone();
            let operations = BTreeMap::new();
            named.push(Grantee { principal, ids, first_grant, grant_count: 0, operations });
            named.len() - 1
        });

        let grantee = &mut named[at];
        grantee.grant_count += 1;
        for operation in &terms.operations {
            let granted =
                Granted { id: grant.id.clone(), conditions: conditions(terms, operation) };
            grantee.operations.entry(operation.clone()).or_default().add(granted);
        }
    }

    pub(super) fn principals(&self) -> Vec<Named<'_>> {
        self.0
            .values()
            .flatten()
            .filter_map(|it| Some((it.principal.clone()?, &it.ids)))
            .collect()
    }

    /// The services among the grantees, with their names.
    pub(super) fn services(&self) -> impl Iterator<Item = (&str, &Grantee)> {
        let all = self.0.iter().flat_map(|(name, named)| named.iter().map(move |it| (name, it)));
        all.filter(|(_, it)| it.principal.is_none()).map(|(name, it)| (name.as_str(), it))
    }

    pub(super) fn permits(&self, caller: &Caller, operation: &str) -> Vec<Permit<'_>> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let names = [&caller.arn, &caller.principal_arn, &root_arn(&caller.account)];
        let grantees = names.into_iter().filter_map(|it| self.0.get(it)).flatten();
        let permits = grantees.filter_map(|grantee| {
            let grants = grantee.granting(operation)?;
            let closeness = grantee.principal.as_ref()?.matches(caller, &grantee.ids);
            Some(Permit { closeness, grantee, grants })
        });
        permits.filter(|it| it.closeness != PrincipalMatch::None).collect()
    }
}
