//! Authorizes KMS calls. IAM's evaluator makes each decision, and this module supplies the key
//! policy, the best matching grant and the values of KMS's condition keys.

use std::ops::ControlFlow;

use casemate_aws_wire::{Arn, Code, Error, Result, Tags};
use casemate_database::Record as _;
use casemate_iam::policy::{
    Access, Denial, Policy, PolicyKind, Principal, PrincipalIds, PrincipalMatch, ResourcePolicy,
    tag_context, tag_values,
};
use casemate_iam::principals;

use super::Request;
use crate::errors::{ensure, limit_exceeded};
use crate::grant_scan::unless_too_large;
use crate::limits::POLICY_BYTES_MAX;
use crate::model::grant::{Grant, Terms, is_service};
use crate::model::grant_index::{Grants, Wanted};
use crate::model::key::Key;
use crate::model::root_arn;
use crate::state::LoadedKey;
use crate::withheld;

type Decision = std::result::Result<(), Denial>;

/// What to do with a key's grants if their index is too large for the cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Oversized {
    /// Read the grants from the database, page by page.
    Scan,
    /// Decide as if the key had no grants.
    Ignore,
}

/// What the caller asks to do.
#[derive(Clone, Copy, Default)]
pub(crate) struct Permission<'a> {
    /// The IAM action. `None` stands for the action that is named after the operation.
    pub(crate) action: Option<&'a str>,
    /// Condition keys in lower case, with their values. A multivalued key is repeated.
    pub(crate) conditions: &'a [(&'a str, &'a str)],
    /// One more condition key and its value, for the algorithm of a cryptographic operation.
    pub(crate) algorithm: Option<(&'a str, &'a str)>,
    pub(crate) alias: Option<&'a str>,
    /// The name under which a denial mentions the key, if the caller must not learn the key's ARN.
    pub(crate) shown_as: Option<&'a str>,
    pub(crate) context: Option<&'a Tags>,
    pub(crate) request_tags: Option<&'a Tags>,
    pub(crate) new_grant: Option<&'a Terms>,
}

impl<'a> Permission<'a> {
    pub(crate) fn with(conditions: &'a [(&'a str, &'a str)]) -> Self {
        Self { conditions, ..Self::default() }
    }
}

impl Request<'_> {
    /// Authorizes by IAM policies alone. `key` supplies the conditions of a key being created.
    pub(crate) fn authorize_account(
        &self,
        resource: &str,
        key: Option<&Key>,
        permission: Permission<'_>,
    ) -> Result<()> {
        let context = |name: &str| self.condition(name, key, &permission);
        let action = permission.action.unwrap_or(self.action);
        self.call.authorize(&Access { context: &context, ..Access::new(action, resource) })
    }

    /// Authorizes an operation that has no resource.
    pub(crate) fn authorize_operation(&self) -> Result<()> {
        self.authorize_account("*", None, Permission::default())
    }

    /// Decides on access to `key` by the policies and the key's grants, without recording anything.
    ///
    /// The database is read only if the cached data denies the request and a grant could allow it,
    /// or if a grant allows another.
    pub(super) async fn decide(
        &self,
        key: &LoadedKey,
        permission: Permission<'_>,
        oversized: Oversized,
    ) -> Result<Decision> {
        let steps = self.call.budget().remaining();
        let mut cached = self.best_cached_grant(key, &permission);

        // A new grant would outlast the one that allows it, which another front end may just have
        // revoked.
        if cached > PrincipalMatch::None && permission.new_grant.is_some() {
            unless_too_large(self.kms.grants.latest(&key.id()).await)?;
            self.call.budget().rewind(steps);
            cached = self.best_cached_grant(key, &permission);
        }

        let decision = self.decide_granted(key, permission, cached);
        if !(decision.as_ref().is_err_and(Denial::yields_to_grant) && key.may_have_grants()) {
            return Ok(decision);
        }

        let stored = Box::pin(self.best_stored_grant(key, &permission, oversized)).await?;
        if stored <= cached {
            return Ok(decision);
        }

        // Evaluation has a budget of steps. The first attempt's steps are refunded, so that the
        // state of the cache cannot decide whether the policies count as too complex.
        self.call.budget().rewind(steps);
        Ok(self.decide_granted(key, permission, stored))
    }

    fn decide_granted(
        &self,
        key: &LoadedKey,
        permission: Permission<'_>,
        grant: PrincipalMatch,
    ) -> Decision {
        let context = |name: &str| self.condition(name, Some(key), &permission);
        self.call.decide(&Access { grant, context: &context, ..self.access(key, &permission) })
    }

    /// Describes the access to `key` for IAM's evaluator, without grants and condition keys.
    fn access<'a>(&self, key: &'a LoadedKey, permission: &Permission<'a>) -> Access<'a> {
        Access {
            owner: Some(&key.account),
            policy: ResourcePolicy::Required(&key.parsed_policy, &key.principal_ids),
            ..Access::new(permission.action.unwrap_or(self.action), &key.arn)
        }
    }

    /// Adds a decision to the event, and turns a denial into an error.
    pub(super) fn enforce(
        &self,
        key: &LoadedKey,
        permission: Permission<'_>,
        decision: Decision,
    ) -> Result<()> {
        let access = self.access(key, &permission);
        let name = permission.shown_as.unwrap_or(&key.arn);
        decision.map_err(|denial| self.call.deny(access.action, name, denial))?;
        self.call.record_use(&access);
        Ok(())
    }

    pub(crate) fn authorize_granted(
        &self,
        key: &LoadedKey,
        permission: Permission<'_>,
        grant: PrincipalMatch,
    ) -> Result<()> {
        self.enforce(key, permission, self.decide_granted(key, permission, grant))
    }

    /// Authorizes the use of a key that does not exist yet, so the event must not have its ARN.
    pub(super) fn authorize_future_key(
        &self,
        key: &LoadedKey,
        permission: Permission<'_>,
        name: &str,
    ) -> Result<()> {
        let action = permission.action.unwrap_or(self.action);
        let decision = self.call.decide(&Access {
            policy: ResourcePolicy::Required(&key.parsed_policy, &key.principal_ids),
            context: &|name| self.condition(name, Some(key), &permission),
            ..Access::new(action, &key.arn)
        });
        decision.map_err(|denial| self.call.deny(action, name, denial))
    }

    /// Whether the caller may perform an action that has no resource. Records nothing.
    pub(crate) fn permits_operation(&self, action: &str) -> bool {
        let context = |name: &str| self.condition(name, None, &Permission::default());
        self.call.decide(&Access { context: &context, ..Access::new(action, "*") }).is_ok()
    }

    /// Whether the caller may perform `action` on a key in a list. Records nothing.
    pub(crate) async fn permits(&self, action: &str, key: &LoadedKey) -> Result<bool> {
        let permission = Permission { action: Some(action), ..Permission::default() };
        Ok(self.decide(key, permission, Oversized::Ignore).await?.is_ok())
    }

    pub(crate) fn denied(&self, resource: &str, reason: &str) -> Error {
        let (caller, action) = (&self.call.caller.arn, self.action);
        Error::access_denied(format!(
            "User: {caller} is not authorized to perform: {action} on resource: {resource} {reason}"
        ))
    }

    /// The service principals as which the caller can use grants on the keys of the account
    /// `owner`.
    ///
    /// A service calls with an access key that is registered for it. That access key belongs to one
    /// tenant, so it counts as the service only for that tenant's keys.
    fn service_names(&self, owner: &str) -> Vec<String> {
        let service = self.call.caller.via_service.iter().filter(|_| owner == self.account());
        let names = |it| {
            [format!("{it}.amazonaws.com"), format!("{it}.{}.amazonaws.com", self.call.region)]
        };
        service.flat_map(names).collect()
    }

    /// How closely `principal`, a name in `grant`, matches the caller.
    pub(crate) fn matches_caller(&self, principal: &str, grant: &Grant) -> PrincipalMatch {
        if is_service(principal) {
            let owner = Arn::parse(&grant.key_arn).map_or("", |arn| arn.account);
            let is_caller = self.service_names(owner).iter().any(|name| name == principal);
            return if is_caller { PrincipalMatch::Role } else { PrincipalMatch::None };
        }
        let matches = |it: Principal| it.matches(self.call.caller, &grant.principal_ids);
        Principal::parse(principal).map(matches).unwrap_or_default()
    }

    /// Finds the best matching grant in the cached index, even if the index is outdated.
    ///
    /// A cached grant stays valid until that grant itself is written. Changes to a key's other
    /// grants therefore do not make this grant's callers wait for the database.
    fn best_cached_grant(&self, key: &LoadedKey, permission: &Permission<'_>) -> PrincipalMatch {
        let last = key.may_have_grants().then(|| self.kms.grants.last(&key.id())).flatten();
        let Some(last) = last else { return PrincipalMatch::None };
        let counts = |grant: &Grant| {
            !last.is_outdated(&grant.id)
                && self
                    .kms
                    .withheld_grants
                    .cached(withheld::SCOPE)
                    .is_some_and(|it| it.admits(grant))
        };
        self.best_grant(key, &last.view, permission, counts)
    }

    async fn best_stored_grant(
        &self,
        key: &Key,
        permission: &Permission<'_>,
        oversized: Oversized,
    ) -> Result<PrincipalMatch> {
        let withheld = self.kms.withheld_grants.get(withheld::SCOPE).await?;
        let best_of =
            |grants: &Grants| self.best_grant(key, grants, permission, |it| withheld.admits(it));
        let id = key.id();
        if let Some(index) = unless_too_large(self.kms.grants.get(&id).await)? {
            return Ok(best_of(&index));
        }

        let mut best = PrincipalMatch::None;
        let visit = |page: &Grants| {
            best = best.max(best_of(page));
            if best < PrincipalMatch::Exact {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        if oversized == Oversized::Scan {
            self.kms.scan_grants(&id, "", visit).await?;
        }
        Ok(best)
    }

    /// Returns how closely the best grant that permits the request matches the caller. Only grants
    /// that `counts` accepts are considered.
    fn best_grant(
        &self,
        key: &Key,
        grants: &Grants,
        permission: &Permission<'_>,
        counts: impl Fn(&Grant) -> bool,
    ) -> PrincipalMatch {
        if grants.is_empty() {
            return PrincipalMatch::None;
        }

        let operation = permission.action.unwrap_or(self.action).trim_start_matches("kms:");
        let caller = self.call.caller;
        let principal_id = caller.principal_id();
        let wanted = Wanted {
            operation,
            context: permission.context,
            child: permission.new_grant,
            principal_id,
            source_arn: self.call.source_arn(),
        };

        // The most specific name comes first.
        [&caller.arn, &caller.principal_arn]
            .into_iter()
            .chain(&self.service_names(&key.account))
            .chain([&root_arn(&caller.account)])
            .flat_map(|name| grants.permitting(name, &wanted).map(move |grant| (name, grant)))
            .filter(|(_, grant)| counts(grant))
            .map(|(name, grant)| self.matches_caller(name, grant))
            .find(|closeness| *closeness != PrincipalMatch::None)
            .unwrap_or_default()
    }

    /// Validates a new policy for `key`, and checks that it does not lock the caller out. Returns
    /// the unique ids of the users and roles that the policy names.
    pub(crate) async fn check_policy(
        &self,
        key: &Key,
        document: &str,
        bypass_lockout: bool,
    ) -> Result<PrincipalIds> {
        let malformed = |message: &str| Error::new(Code::MalformedPolicyDocumentException, message);
        ensure(document.len() <= POLICY_BYTES_MAX, || {
            limit_exceeded(format!("A key policy has at most {POLICY_BYTES_MAX} bytes."))
        })?;

        let policy = Policy::parse_new(document, PolicyKind::Resource)
            .map_err(|error| malformed(&error.to_string()))?;

        let is_single_valued = |key: &str| {
            key.starts_with("kms:encryptioncontext:") || key.starts_with("aws:requesttag/")
        };
        ensure(!policy.keys_for_all_values().any(is_single_valued), || {
            malformed(
                "OverlyPermissiveCondition: ForAllValues on kms:EncryptionContext:KEY or \
                 aws:RequestTag/KEY also matches every request without that key. Remove ForAllValues.",
            )
        })?;

        // The caller's own account exists, so the usual policy needs no look-up.
        let is_own = |it: &Principal| matches!(it, Principal::Account(id) if id == self.account());
        let named = Vec::from_iter(policy.principals().filter(|it| !is_own(it)));
        let principals::Binding { ids, first_missing } =
            principals::bind(&self.kms.database, &named).await?;
        ensure(first_missing.is_none(), || {
            malformed("Policy contains a statement with one or more invalid principals.")
        })?;

        let update = Permission::with(&[("kms:policyname", "default")]);
        let decision = self.call.decide(&Access {
            owner: Some(&key.account),
            policy: ResourcePolicy::Required(&policy, &ids),
            context: &|name| self.condition(name, Some(key), &update),
            ..Access::new("kms:PutKeyPolicy", &key.arn())
        });
        ensure(bypass_lockout || decision.is_ok(), || {
            malformed(
                "The new key policy will not allow you to update the key policy in the future.",
            )
        })?;
        Ok(ids)
    }

    /// Returns the values of the condition key `name` for this request.
    fn condition(&self, name: &str, key: Option<&Key>, permission: &Permission<'_>) -> Vec<String> {
        let given = permission.conditions.iter().chain(&permission.algorithm);
        let given = given.filter(|(known, _)| *known == name);
        let given: Vec<_> = given.map(|(_, value)| (*value).to_owned()).collect();
        if !given.is_empty() {
            return given;
        }

        let none = Tags::new();
        let service = self.call.caller.via_service.as_ref();
        let context = permission.context.unwrap_or(&none);
        if let Some(name) = name.strip_prefix("kms:encryptioncontext:") {
            self.call.budget().spend(context.keys().map(|key| 8 + key.len()).sum());
            return tag_values(context, name);
        }

        let value = match name {
            "kms:calleraccount" => Some(self.account().into()),
            "kms:viaservice" => {
                service.map(|service| format!("{service}.{}.amazonaws.com", self.call.region))
            }
            "kms:grantisforawsresource" => {
                self.call.operation.contains("Grant").then(|| service.is_some().to_string())
            }
            "kms:requestalias" => permission.alias.map(Into::into),
            "kms:encryptioncontextkeys" => return context.keys().cloned().collect(),
            _ => {
                let of_request =
                    || tag_context(name, &none, permission.request_tags.unwrap_or(&none));
                return key.and_then(|key| key_fact(name, key)).unwrap_or_else(of_request);
            }
        };
        value.into_iter().collect()
    }
}

/// The values of a condition key, if it describes the KMS key itself.
pub(crate) fn key_fact(name: &str, key: &Key) -> Option<Vec<String>> {
    let value = match name {
        "kms:resourcealiases" => return Some(key.aliases.iter().cloned().collect()),
        "kms:keyspec" | "kms:customermasterkeyspec" => Some(key.spec.to_string()),
        "kms:keyusage" | "kms:customermasterkeyusage" => Some(key.usage.to_string()),
        "kms:keyorigin" => Some(key.origin.to_string()),
        "kms:multiregion" => Some(key.regions.is_some().to_string()),
        "kms:multiregionkeytype" => key.multi_region_type().map(Into::into),
        _ => return Some(tag_values(&key.tags, name.strip_prefix("aws:resourcetag/")?)),
    };
    Some(value.into_iter().collect())
}
