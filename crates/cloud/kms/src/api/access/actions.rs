//! The actions that an access review covers for one key, and what is known of their requests in
//! advance.

use casemate_iam::policy::{Access, Outlook, Policy, PrincipalMatch, ResourcePolicy};
use casemate_iam::{Caller, Effect, Subject};

use crate::api::{OPERATIONS, Target, uses};
use crate::model::algorithms::Spec;
use crate::model::key::{Key, Origin};
use crate::request::{Reach, key_fact};

pub(super) struct Action {
    /// The action's name without the prefix `kms:`.
    pub(super) name: &'static str,
    pub(super) qualified: String,
    pub(super) is_use: bool,
    pub(super) is_for_other_accounts: bool,
    /// Whether an IAM policy must also allow the action on the alias that the request names.
    pub(super) needs_alias: bool,
}

/// Whether the operation `name` can ever change `key`. A replica can become the primary key, so
/// the difference between the two does not count.
fn can_change(name: &str, key: &Key) -> bool {
    let is_symmetric = key.spec == Spec::Symmetric;
    match name {
        // Each grant itself says who may retire it.
        "RetireGrant" => false,
        "ImportKeyMaterial" | "DeleteImportedKeyMaterial" => key.origin == Origin::External,
        "EnableKeyRotation" | "DisableKeyRotation" => is_symmetric && key.origin == Origin::Kms,
        "RotateKeyOnDemand" => is_symmetric && matches!(key.origin, Origin::Kms | Origin::External),
        "ReplicateKey" | "UpdatePrimaryRegion" => key.regions.is_some(),
        _ => true,
    }
}

impl Action {
    pub(super) fn new(name: &'static str, is_use: bool, is_for_other_accounts: bool) -> Self {
        let qualified = format!("kms:{name}");
        Self { name, qualified, is_use, is_for_other_accounts, needs_alias: false }
    }

    /// Returns the operations that use `key`, and those that change it. `GetParametersForImport` is
    /// neither: the read-only `kms:Get*` includes it, and it gives no control over the key.
    pub(super) fn all(key: &Key) -> Vec<Self> {
        let changes = OPERATIONS.iter().filter(|it| {
            it.effect == Effect::Write && it.target != Target::Nothing && can_change(it.name, key)
        });
        let changes = changes.map(|it| Self {
            needs_alias: it.target == Target::Alias,
            ..Self::new(it.name, false, it.reach != Reach::Own)
        });

        let uses = uses(key.spec, key.usage).into_iter().map(|it| Self::new(it, true, true));
        uses.chain(changes).collect()
    }

    /// The values of the condition key `name`, if they are the same in every request of this action
    /// for `key`.
    fn fact(&self, name: &str, key: &Key) -> Option<Vec<String>> {
        let concerns_grant = self.name.contains("Grant");
        let has_context = self.is_use || concerns_grant;
        let in_kms = name.strip_prefix("kms:").unwrap_or_default();
        match name {
            "aws:requestedregion" => Some(vec![key.region.to_string()]),
            "aws:resourceaccount" => Some(vec![key.account.to_string()]),
            _ if in_kms.starts_with("encryptioncontext") => (!has_context).then(Vec::new),
            _ if in_kms.starts_with("grant") => (!concerns_grant).then(Vec::new),
            _ => key_fact(name, key),
        }
    }

    /// Evaluates the action for `subject`. `policy` is the parsed policy of `key`, and `grants` is
    /// as in [`Subject::foresee`].
    pub(super) fn foresee(
        &self,
        subject: &Subject,
        key: &Key,
        policy: &Policy,
        grants: &mut dyn FnMut(&Caller) -> [PrincipalMatch; 2],
    ) -> Outlook {
        let arn = key.arn();
        let access = Access {
            owner: Some(&key.account),
            policy: ResourcePolicy::Required(policy, &key.principal_ids),
            context: &|name| self.fact(name, key).unwrap_or_default(),
            ..Access::new(&self.qualified, &arn)
        };
        subject.foresee(&access, &|name| self.fact(name, key).is_some(), grants)
    }
}
