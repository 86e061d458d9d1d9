//! The message that a page shows after a successful operation.
//!
//! The redirect carries the operation's name in its `done` parameter, with a hash that binds the
//! name to the session and to the page. So no link can make a page report what did not happen.

use crate::context::Context;
use crate::fields;

const NOTICES: &[(&str, &str)] = &[
    ("CancelKeyDeletion", "The deletion is cancelled."),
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

fn parameter(cx: &Context<'_>, path: &str, operation: &str) -> String {
    format!("{operation}.{:.32}", cx.token.derive(&format!("notice:{operation}:{path}:")))
}

/// Returns `location` with the parameter that reports `operation`.
pub(crate) fn announce(cx: &Context<'_>, location: &str, operation: &str) -> String {
    let (path, separator) = location.split_once('?').map_or((location, '?'), |it| (it.0, '&'));
    let done = parameter(cx, path, operation);
    format!("{location}{separator}{}", fields::encode([("done", done.as_str())]))
}

/// The message that the request's `done` parameter stands for, if this session was given it.
pub(crate) fn read(cx: &Context<'_>) -> Option<&'static str> {
    let done = cx.query.text("done");
    let (operation, _) = done.split_once('.')?;
    let (_, text) = NOTICES.iter().find(|(known, _)| *known == operation)?;
    (done == parameter(cx, cx.path, operation)).then_some(*text)
}
