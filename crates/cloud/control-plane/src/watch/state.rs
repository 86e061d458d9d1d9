//! Reads the state of a service cluster that [`super::comparison`] compares.

use std::collections::BTreeSet;

use casemate_crypto::digest;
use casemate_sdk::Role;
use casemate_sdk::admin::{Admin, User};

use super::comparison::{Found, FoundUser};
use super::log::LastChanges;
use super::recipients::FoundRecipient;
use crate::access::service_admin::quorums;
use crate::context::credentials::Credentials;
use crate::context::error::Result;
use crate::deployment::observation::{View, member_id};
use crate::deployment::record::Deployment;

/// The first half of a SHA-256, in hexadecimal.
pub(super) fn fingerprint(bytes: &[u8]) -> String {
    format!("{:.32}", hex::encode(digest::sha256(&[bytes])))
}

/// Returns the fingerprints of the current and the retired recovery keys.
pub(crate) fn recovery_keys(credentials: &Credentials) -> Result<BTreeSet<String>> {
    Ok(credentials.recovery_keys()?.iter().map(|key| fingerprint(key)).collect())
}

/// Returns the ids of the members that any of `records` has.
///
/// Pass the cluster's record from before and from after the cluster was asked for its members. A
/// daemon is recorded before it joins and until it has left, so one of the two records has every
/// member that the installation admitted.
pub(crate) fn recorded_members(records: [&Deployment; 2]) -> BTreeSet<String> {
    records
        .iter()
        .flat_map(|it| &it.instances)
        .filter_map(|it| it.member_id.clone())
        .collect()
}

fn found_user(user: User, changes: &LastChanges) -> FoundUser {
    let extras = [
        ("mfa", user.mfa),
        ("quorum-key", user.quorum),
        ("restricted", user.restricted),
        ("second-password", user.overlap_until.is_some()),
    ];
    let extras = extras.into_iter().filter_map(|(name, has)| has.then_some(name)).collect();
    let last_change = changes.of_user(user.role.map_or("", Role::name), &user.name);
    FoundUser { name: user.name, role: user.role, extras, last_change }
}

/// Reads the state through `connection`. Only the users need a login.
pub(crate) fn read(
    view: &View,
    connection: &Admin,
    is_logged_in: bool,
    recipients: Vec<FoundRecipient>,
    changes: &LastChanges,
) -> Result<Found> {
    let View { status, health, .. } = view;
    let users = is_logged_in.then(|| connection.users()).transpose()?;

    Ok(Found {
        users: users.map(|all| all.into_iter().map(|it| found_user(it, changes)).collect()),
        members: status.hsms.iter().map(|it| member_id(&it.hsm)).collect(),
        recipients,
        recovery_key: fingerprint(&health.recipient_key),
        quorums: quorums(connection)?,
        join_policy: connection.settings()?.join_policy,
    })
}
