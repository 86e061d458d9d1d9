//! The API call that a submitted form asks for.
//!
//! A page turns its form into an [`Action`]. Performing the action asks the user for confirmation
//! if necessary, calls the API, and decides which page the browser shows next.

use casemate_aws_wire::{Error, Result};
use serde_json::Value;

use crate::context::Context;

/// The message that is shown after each successful operation. The redirect's `done` parameter
/// carries only the operation's name, which is looked up here.
const NOTICES: &[(&str, &str)] = &[
    ("CancelKeyDeletion", "The deletion is cancelled. The key stays disabled until you enable it."),
    ("ConnectCustomKeyStore", "KMS was asked to connect the key store."),
    ("CreateAlias", "The alias was created."),
    ("CreateCluster", "The cluster was created."),
    ("CreateCustomKeyStore", "The key store was created. Connect it to create keys in it."),
    ("CreateDefaultVpc", "The default VPC was created."),
    ("CreateGrant", "The grant was created."),
    ("CreateHsm", "The HSM was requested."),
    ("CreateKey", "The key was created."),
    ("CreateKeyOnly", "The key was created, but its alias was rejected. Add the alias below."),
    (
        "CreateUser",
        "The user was created. It may do nothing until a policy or a key gives it access.",
    ),
    ("DeleteAccessKey", "The access key was deleted."),
    ("DeleteAlias", "The alias was deleted."),
    ("DeleteBackup", "The backup will be deleted in 7 days."),
    ("DeleteCluster", "The deletion of the cluster was requested."),
    ("DeleteCustomKeyStore", "The key store was deleted."),
    ("DeleteHsm", "The deletion of the HSM was requested."),
    ("DeleteImportedKeyMaterial", "The key material was deleted."),
    ("DeleteRole", "The role was deleted."),
    ("DeleteUser", "The user was deleted, and its sessions were ended."),
    ("DisableKey", "The key is disabled."),
    ("DisableKeyRotation", "Automatic rotation is off."),
    ("DisconnectCustomKeyStore", "The key store is disconnected."),
    ("EnableKey", "The key is enabled."),
    ("EnableKeyRotation", "Automatic rotation is on."),
    ("ImportKeyMaterial", "The key material was imported."),
    ("InitializeCluster", "The certificate was accepted."),
    ("ModifyBackupAttributes", "The backup's expiry was changed."),
    ("ModifyCluster", "The backup retention was changed."),
    ("PutKeyPolicy", "The key policy was saved."),
    ("PutRolePolicy", "The role's sessions were revoked. Wait 30 seconds before you assume it."),
    ("RestoreBackup", "The deletion of the backup is cancelled."),
    ("RevokeGrant", "The grant was revoked."),
    ("RotateKeyOnDemand", "The key has new material."),
    ("ScheduleKeyDeletion", "The key is scheduled for deletion."),
    ("TagResource", "The tag was saved."),
    ("UntagResource", "The tag was removed."),
    ("UpdateAccessKey", "The access key's status was changed."),
    ("UpdateAlias", "The alias now points to this key."),
    ("UpdateCustomKeyStore", "The key store was updated."),
    ("UpdateKeyDescription", "The description was saved."),
];

pub(crate) fn notice(operation: &str) -> Option<&'static str> {
    NOTICES.iter().find(|(known, _)| *known == operation).map(|(_, text)| *text)
}

pub(crate) fn unknown_action() -> Error {
    Error::validation("This page has no such action.")
}

/// The question that precedes a destructive action.
pub(crate) struct Confirmation {
    /// The action in words, such as "Delete HSM". It is the page's title and the button's label.
    pub(crate) verb: &'static str,
    /// The name or id of the affected resource.
    pub(crate) subject: String,
    /// What will happen if the user confirms.
    pub(crate) consequence: String,
    /// Whether the user must type `delete`.
    pub(crate) typed: bool,
    /// Whether `subject` is a KMS key that will stop working. The page then also shows the key's
    /// aliases and recent use.
    pub(crate) stops_key: bool,
    /// `User` or `Role`, if `subject` is one that will be deleted. The page then also shows the
    /// keys that nobody could manage afterwards.
    pub(crate) deleted_kind: Option<&'static str>,
}

/// What the browser shows after the call has succeeded.
enum Afterwards {
    /// Redirects to the same page.
    Reload,
    /// Renders the same page with the form's input and the API's reply, without a redirect.
    Stay,
    /// Redirects to this section, such as `clusters`.
    Open(&'static str),
    /// Redirects to the created resource's page. The fields are the section, and the JSON pointer
    /// to the resource's id in the reply.
    OpenCreated(&'static str, &'static str),
}

/// An API call, with its optional confirmation and the page that follows it.
pub(crate) struct Action {
    service: &'static str,
    operation: &'static str,
    input: Value,
    replaced_policy: Option<String>,
    confirmation: Option<Confirmation>,
    afterwards: Afterwards,
}

/// How to answer a submitted form.
pub(crate) enum Outcome {
    Redirect(String),
    /// Show the page with this API reply. There is no redirect, because a reply can hold a secret
    /// that must not appear in a URL.
    Reply(Value),
    /// Ask the user to confirm. The API has not been called.
    Ask(Confirmation),
}

impl Action {
    pub(crate) const fn new(service: &'static str, operation: &'static str, input: Value) -> Self {
        let afterwards = Afterwards::Reload;
        Self { service, operation, input, replaced_policy: None, confirmation: None, afterwards }
    }

    /// Makes the call fail if the stored policy no longer equals `policy`, so that the call cannot
    /// overwrite a concurrent edit.
    pub(crate) fn replacing(self, policy: String) -> Self {
        Self { replaced_policy: Some(policy), ..self }
    }

    /// Asks the user for confirmation before the call.
    pub(crate) fn confirm(self, verb: &'static str, subject: &str, consequence: &str) -> Self {
        let (subject, consequence) = (subject.into(), consequence.into());
        Self {
            confirmation: Some(Confirmation {
                verb,
                subject,
                consequence,
                typed: false,
                stops_key: false,
                deleted_kind: None,
            }),
            ..self
        }
    }

    /// Makes the user confirm by typing `delete`. Call this after [`Self::confirm`].
    pub(crate) fn by_typing(self) -> Self {
        Self {
            confirmation: self.confirmation.map(|it| Confirmation { typed: true, ..it }),
            ..self
        }
    }

    /// Shows the key's aliases and recent use in the confirmation. Call this after
    /// [`Self::confirm`].
    pub(crate) fn stopping_key(self) -> Self {
        Self {
            confirmation: self.confirmation.map(|it| Confirmation { stops_key: true, ..it }),
            ..self
        }
    }

    /// Shows the keys that depend on the `User` or `Role` in the confirmation. Call this after
    /// [`Self::confirm`].
    pub(crate) fn deleting(self, kind: &'static str) -> Self {
        let deleted_kind = Some(kind);
        Self {
            confirmation: self.confirmation.map(|it| Confirmation { deleted_kind, ..it }),
            ..self
        }
    }

    pub(crate) fn stay(self) -> Self {
        Self { afterwards: Afterwards::Stay, ..self }
    }

    pub(crate) fn open(self, section: &'static str) -> Self {
        Self { afterwards: Afterwards::Open(section), ..self }
    }

    pub(crate) fn open_created(self, section: &'static str, pointer: &'static str) -> Self {
        Self { afterwards: Afterwards::OpenCreated(section, pointer), ..self }
    }

    /// Calls the API, unless the action needs a confirmation that the form does not carry yet.
    pub(crate) async fn perform(self, cx: &Context<'_>) -> Result<Outcome> {
        let Self { service, operation, input, replaced_policy, confirmation, afterwards } = self;

        let answer = cx.form.text("confirm");
        let is_unanswered = |it: &Confirmation| answer != if it.typed { "delete" } else { "yes" };
        if let Some(confirmation) = confirmation.filter(is_unanswered) {
            return Ok(Outcome::Ask(confirmation));
        }

        let reply: Value =
            cx.call_replacing(service, operation, input, replaced_policy.as_deref()).await?;

        Ok(Outcome::Redirect(match afterwards {
            Afterwards::Stay => return Ok(Outcome::Reply(reply)),
            Afterwards::Reload => cx.url(&[], &[("done", operation)]),
            Afterwards::Open(section) => format!("{}/{section}?done={operation}", cx.base),
            Afterwards::OpenCreated(section, pointer) => {
                let id = reply.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
                format!("{}/{section}/{id}?done={operation}", cx.base)
            }
        }))
    }
}
