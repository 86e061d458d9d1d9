//! Supplies IAM's decision with the key policy, the grants and the KMS condition keys.

use std::ops::ControlFlow;

use casemate_aws_wire::{Arn, Code, Error, Result, Tags};
use casemate_database::Record as _;
use casemate_iam::policy::{
    Access, Policy, PolicyKind, Principal, PrincipalIds, PrincipalMatch, ResourcePolicy,
    tag_context, tag_values,
};
use casemate_iam::principals;

use super::Request;
use crate::errors::{ensure, limit_exceeded};
use crate::limits::POLICY_BYTES_MAX;
use crate::model::grant::{Grant, Terms, is_service};
use crate::model::grant_index::{Grants, Wanted};
use crate::model::key::Key;
use crate::model::root_arn;
use crate::state::LoadedKey;

/// What the caller asks to do.
#[derive(Clone, Copy, Default)]
pub(crate) struct Permission<'a> {
    /// Defaults to the operation's own action.
    pub(crate) action: Option<&'a str>,
    /// Condition keys in lower case. A multivalued key is repeated.
    pub(crate) conditions: &'a [(&'a str, &'a str)],
    /// One more condition key and its value, for the algorithm of a cryptographic operation.
    pub(crate) algorithm: Option<(&'a str, &'a str)>,
    pub(crate) alias: Option<&'a str>,
    /// What a denial calls the key, if the caller must not learn its ARN.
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

    pub(crate) fn authorize(&self, key: &LoadedKey, permission: Permission<'_>) -> Result<()> {
        self.authorize_granted(key, permission, self.best_grant(key, &key.grants, &permission))
    }

    /// Like [`Self::authorize`], but reads the grants of a key that lacks their index.
    pub(super) async fn authorize_by_scan(
        &self,
        key: &LoadedKey,
        permission: Permission<'_>,
    ) -> Result<()> {
        let mut best = self.best_grant(key, &key.grants, &permission);
        let visit = |page: &Grants| {
            best = best.max(self.best_grant(key, page, &permission));
            if best < PrincipalMatch::Exact {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        if key.lacks_index {
            self.kms.scan_grants(&key.id(), "", visit).await?;
        }
        self.authorize_granted(key, permission, best)
    }

    pub(crate) fn authorize_granted(
        &self,
        key: &LoadedKey,
        permission: Permission<'_>,
        grant: PrincipalMatch,
    ) -> Result<()> {
        let access = Access {
            action: permission.action.unwrap_or(self.action),
            resource: &key.arn,
            owner: Some(&key.account),
            policy: ResourcePolicy::Required(&key.parsed_policy, &key.principal_ids),
            grant,
            context: &|name| self.condition(name, Some(key), &permission),
        };
        self.call.authorize_as(&access, permission.shown_as.unwrap_or(&key.arn))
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

    /// Whether the caller may perform `action` on `key`, or without one on `*`. Records nothing.
    pub(crate) fn permits(&self, action: &str, key: Option<&LoadedKey>) -> bool {
        let permission = Permission { action: Some(action), ..Permission::default() };
        let context = |name: &str| self.condition(name, key.map(|it| &it.record), &permission);
        let access = Access { context: &context, ..Access::new(action, "*") };
        let access = key.map_or(access, |key| Access {
            resource: &key.arn,
            owner: Some(&key.account),
            policy: ResourcePolicy::Required(&key.parsed_policy, &key.principal_ids),
            grant: self.best_grant(key, &key.grants, &permission),
            ..access
        });
        self.call.decide(&access).is_ok()
    }

    pub(crate) fn denied(&self, resource: &str, reason: &str) -> Error {
        let (caller, action) = (&self.call.caller.arn, self.action);
        Error::access_denied(format!(
            "User: {caller} is not authorized to perform: {action} on resource: {resource} {reason}"
        ))
    }

    /// The service principals that the caller stands for in the grants on `owner`'s keys. A
    /// registered access key belongs to a tenant, so it is a service to that account only.
    fn service_names(&self, owner: &str) -> Vec<String> {
        let service = self.call.caller.via_service.iter().filter(|_| owner == self.account());
        let names = |it| {
            [format!("{it}.amazonaws.com"), format!("{it}.{}.amazonaws.com", self.call.region)]
        };
        service.flat_map(names).collect()
    }

    pub(crate) fn matches_caller(&self, principal: &str, grant: &Grant) -> PrincipalMatch {
        if is_service(principal) {
            let owner = Arn::parse(&grant.key_arn).map_or("", |arn| arn.account);
            let is_caller = self.service_names(owner).iter().any(|name| name == principal);
            return if is_caller { PrincipalMatch::Role } else { PrincipalMatch::None };
        }
        let matches = |it: Principal| it.matches(self.call.caller, &grant.principal_ids);
        Principal::parse(principal).map(matches).unwrap_or_default()
    }

    fn best_grant(
        &self,
        key: &Key,
        grants: &Grants,
        permission: &Permission<'_>,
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
            .map(|(name, grant)| self.matches_caller(name, grant))
            .find(|closeness| *closeness != PrincipalMatch::None)
            .unwrap_or_default()
    }

    /// Validates a new policy for `key`, and checks that it does not lock the caller out.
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
        let named = Vec::from_iter(policy.principals());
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

    fn condition(&self, name: &str, key: Option<&Key>, permission: &Permission<'_>) -> Vec<String> {
        let given = permission.conditions.iter().chain(&permission.algorithm);
        let given = given.filter(|(known, _)| *known == name);
        let given: Vec<_> = given.map(|(_, value)| (*value).to_owned()).collect();
        if !given.is_empty() {
            return given;
        }
        let (none, service) = (Tags::new(), self.call.caller.via_service.as_ref());
        let context = permission.context.unwrap_or(&none);
        if let Some(name) = name.strip_prefix("kms:encryptioncontext:") {
            self.call.budget().spend(context.keys().map(|key| 8 + key.len()).sum());
            return tag_values(context, name);
        }
        let value = match (name, key) {
            ("kms:calleraccount", _) => Some(self.account().into()),
            ("kms:viaservice", _) => {
                service.map(|service| format!("{service}.{}.amazonaws.com", self.call.region))
            }
            ("kms:grantisforawsresource", _) => {
                self.call.operation.contains("Grant").then(|| service.is_some().to_string())
            }
            ("kms:requestalias", _) => permission.alias.map(Into::into),
            ("kms:encryptioncontextkeys", _) => return context.keys().cloned().collect(),
            ("kms:resourcealiases", Some(key)) => return key.aliases.iter().cloned().collect(),
            ("kms:keyspec" | "kms:customermasterkeyspec", Some(key)) => Some(key.spec.to_string()),
            ("kms:keyusage" | "kms:customermasterkeyusage", Some(key)) => {
                Some(key.usage.to_string())
            }
            ("kms:keyorigin", Some(key)) => Some(key.origin.to_string()),
            ("kms:multiregion", Some(key)) => Some(key.regions.is_some().to_string()),
            ("kms:multiregionkeytype", Some(key)) => key.multi_region_type().map(Into::into),
            _ => {
                let resource_tags = key.map_or(&none, |key| &key.tags);
                return tag_context(name, resource_tags, permission.request_tags.unwrap_or(&none));
            }
        };
        value.into_iter().collect()
    }
}
