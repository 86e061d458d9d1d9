//! A key's grants, reduced to what each grantee may do.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use casemate_aws_wire::Result;
use casemate_database::Record as _;
use casemate_iam::policy::{Principal, PrincipalIds, PrincipalMatch};
use casemate_iam::{Caller, Named};

use crate::grant_scan::unless_too_large;
use crate::model::grant::{Constraints, Grant};
use crate::model::grant_index::Grants;
use crate::model::root_arn;
use crate::state::{Kms, LoadedKey};

/// The combined grants to one principal. A user or role that was recreated under the same name has
/// another unique id, and so is another grantee.
struct Grantee {
    principal: Option<Principal>,
    ids: PrincipalIds,
    /// Maps each granted operation to whether a grant permits it unconditionally, and to that
    /// grant's id.
    operations: BTreeMap<String, (bool, String)>,
}

/// All grantees of one key, by the name of the principal or service.
#[derive(Default)]
pub(super) struct Grantees(BTreeMap<String, Vec<Grantee>>);

/// A grant that permits an operation to a caller.
pub(super) struct Permit<'a> {
    pub(super) closeness: PrincipalMatch,
    pub(super) is_certain: bool,
    pub(super) id: &'a str,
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

        let is_free = terms.constraints.iter().all(|it| *it == Constraints::default());
        for operation in &terms.operations {
            // `CreateGrant` is always conditional, because a grantee can pass on only its own
            // permissions.
            let is_certain = is_free && operation != "CreateGrant";
            let known = named[at].operations.get(operation);
            if known.is_none_or(|(was_certain, _)| is_certain && !was_certain) {
                named[at].operations.insert(operation.clone(), (is_certain, grant.id.clone()));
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
    pub(super) fn services(
        &self,
    ) -> impl Iterator<Item = (&str, &BTreeMap<String, (bool, String)>)> {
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
            let (is_certain, id) = operations.get(operation)?;
            Some(Permit {
                closeness: principal.as_ref()?.matches(caller, ids),
                is_certain: *is_certain,
                id,
            })
        });
        permits.filter(|it| it.closeness != PrincipalMatch::None).collect()
    }
}
