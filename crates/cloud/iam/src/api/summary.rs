//! `GetAccountSummary`: what an account has, and its quotas.

use casemate_aws_wire::{Result, xml_map};
use casemate_database::together;
use serde_json::json;

use super::input::NoMembers;
use super::request::{Outcome, Request};
use crate::builtin;
use crate::federation::Provider;
use crate::limits::{
    ATTACHED_PER_IDENTITY, GROUPS_PER_USER, INLINE_SIZE, KEYS_PER_USER, POLICY_SIZE,
    TRUST_POLICY_SIZE, VERSIONS_PER_POLICY,
};
use crate::records::{AccessKey, Kind};

/// The counts and quotas of what an installation never has.
const ABSENT: [&str; 8] = [
    "AccountMFAEnabled",
    "AccountPasswordPresent",
    "AccountSigningCertificatesPresent",
    "MFADevices",
    "MFADevicesInUse",
    "ServerCertificates",
    "ServerCertificatesQuota",
    "SigningCertificatesPerUserQuota",
];

pub(super) async fn get(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    request.authorize_operation()?;

    let (database, account) = (&request.iam.database, request.account());
    let (root_keys, providers) =
        together(database.list::<AccessKey>(account), database.list::<Provider>(account)).await;
    let profiles = request.profiles().await?;

    let directory = &request.directory;
    let own = |kind| request.all(kind).filter(|it| it.account != builtin::ACCOUNT).count();
    let uses =
        request.all(Kind::Policy).map(|it| directory.attachments(it) + directory.boundaries(it));
    let quota = request.entities_quota();

    let summary = [
        ("AccountAccessKeysPresent", usize::from(!root_keys?.is_empty())),
        ("Users", own(Kind::User)),
        ("Groups", own(Kind::Group)),
        ("Roles", own(Kind::Role)),
        ("Policies", own(Kind::Policy)),
        ("PolicyVersionsInUse", uses.filter(|uses| *uses > 0).count()),
        ("InstanceProfiles", profiles.records().count()),
        ("Providers", providers?.len()),
        ("UsersQuota", quota),
        ("GroupsQuota", quota),
        ("RolesQuota", quota),
        ("PoliciesQuota", quota),
        ("PolicyVersionsInUseQuota", quota + request.all(Kind::Policy).count() - own(Kind::Policy)),
        ("InstanceProfilesQuota", quota),
        ("AccessKeysPerUserQuota", KEYS_PER_USER),
        ("GroupsPerUserQuota", GROUPS_PER_USER),
        ("VersionsPerPolicyQuota", VERSIONS_PER_POLICY),
        ("AttachedPoliciesPerUserQuota", ATTACHED_PER_IDENTITY),
        ("AttachedPoliciesPerGroupQuota", ATTACHED_PER_IDENTITY),
        ("AttachedPoliciesPerRoleQuota", ATTACHED_PER_IDENTITY),
        ("PolicySizeQuota", POLICY_SIZE),
        ("UserPolicySizeQuota", INLINE_SIZE),
        ("GroupPolicySizeQuota", INLINE_SIZE),
        ("RolePolicySizeQuota", INLINE_SIZE),
        ("AssumeRolePolicySizeQuota", TRUST_POLICY_SIZE),
        // Version 2 means that a session token is valid in every region.
        ("GlobalEndpointTokenVersion", 2),
    ];
    let entries = summary.into_iter().chain(ABSENT.map(|name| (name, 0)));
    Ok(Outcome::Done(json!({ "SummaryMap": xml_map(entries) })))
}
