//! Converts entities and instance profiles to the JSON form in which the IAM API returns them.

use casemate_aws_wire::{Arn, Timestamp};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::request::Request;
use crate::instance_profiles::InstanceProfile;
use crate::records::{Entity, Kind};
use crate::uses::LastUse;

/// IAM returns policy documents URL-encoded.
pub(super) fn document(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

pub(super) fn tag((key, value): (&String, &String)) -> Value {
    json!({ "Key": key, "Value": value })
}

pub(super) fn attachment(policy: &Entity) -> Value {
    json!({ "PolicyName": policy.name, "PolicyArn": policy.arn() })
}

/// `RoleLastUsed`, which is empty for a role that was never used.
pub(super) fn role_use(used: Option<&LastUse>) -> Value {
    let date = used.map(|it| Timestamp(it.time).iso8601());
    json!({ "LastUsedDate": date, "Region": used.map(|it| &it.region) })
}

/// Returns a role's trust policy, URL-encoded. As at AWS, a deleted principal appears as its unique
/// id instead of its ARN. Only principals in the role's own account are checked.
fn trust_policy(request: &Request<'_>, role: &Entity) -> Option<String> {
    let mut deleted = role.trusted_ids.clone();
    deleted.0.retain(|arn, id| {
        Arn::parse(arn).is_some_and(|arn| arn.account == role.account)
            && request.directory.by_unique_id(id).is_none()
    });
    Some(document(&deleted.substitute_in(role.trust_policy.as_ref()?)))
}

pub(super) fn entity(request: &Request<'_>, entity: &Entity) -> Value {
    let noun = entity.kind.noun();
    let boundary =
        |arn| json!({ "PermissionsBoundaryType": "Policy", "PermissionsBoundaryArn": arn });
    let mut view = json!({
        format!("{noun}Name"): entity.name,
        format!("{noun}Id"): entity.unique_id,
        "Arn": entity.arn(),
        "Path": entity.path,
        "CreateDate": Timestamp(entity.created).iso8601(),
        "Description": entity.description,
        "Tags": (!entity.tags.is_empty()).then(|| Vec::from_iter(entity.tags.iter().map(tag))),
        "PermissionsBoundary": entity.boundary.as_ref().map(boundary),
        "AssumeRolePolicyDocument": trust_policy(request, entity),
        "MaxSessionDuration": entity.max_session_seconds,
    });

    if entity.kind == Kind::Policy {
        let updated = entity.versions.by_id.values().map(|version| version.created).max();
        view["DefaultVersionId"] = json!(entity.versions.default);
        view["AttachmentCount"] = json!(request.directory.attachments(entity));
        view["PermissionsBoundaryUsageCount"] = json!(request.directory.boundaries(entity));
        view["IsAttachable"] = json!(true);
        view["UpdateDate"] = json!(updated.map(|time| Timestamp(time).iso8601()));
    }
    view
}

/// Describes a profile, without its tags. The role inside it has fewer members than in `GetRole`.
pub(super) fn instance_profile(request: &Request<'_>, profile: &InstanceProfile) -> Value {
    let role = profile.role_in(&request.directory).map(|role| {
        json!({
            "RoleName": role.name,
            "RoleId": role.unique_id,
            "Arn": role.arn(),
            "Path": role.path,
            "CreateDate": Timestamp(role.created).iso8601(),
            "AssumeRolePolicyDocument": trust_policy(request, role),
        })
    });
    json!({
        "InstanceProfileName": profile.name,
        "InstanceProfileId": profile.unique_id,
        "Arn": profile.arn(),
        "Path": profile.path,
        "CreateDate": Timestamp(profile.created).iso8601(),
        "Roles": Vec::from_iter(role),
    })
}

/// Estimates the bytes of an instance profile in a response.
pub(super) fn profile_size(request: &Request<'_>, profile: &InstanceProfile) -> usize {
    600 + 2 * profile.path.len() + profile.role_in(&request.directory).map_or(0, size)
}

/// Estimates the bytes of an entity in a response.
pub(super) fn size(entity: &Entity) -> usize {
    let tags = entity.tags.iter().map(|(key, value)| 100 + key.len() + value.len());
    let texts = entity.description.iter().chain([&entity.path, &entity.path]).map(String::len);
    400 + tags.chain(texts).sum::<usize>() + 3 * entity.trust_policy.as_ref().map_or(0, String::len)
}
