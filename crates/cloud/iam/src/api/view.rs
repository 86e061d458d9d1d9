//! Converts entities and instance profiles to the JSON form in which the IAM API returns them.

use std::collections::BTreeMap;

use casemate_aws_wire::{Result, Timestamp};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::request::Request;
use crate::instance_profiles::InstanceProfile;
use crate::policy::PrincipalIds;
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

/// Describes roles with their trust policies. As in a key policy, a principal that has lost its ARN
/// appears as its unique id, so that saving the document again cannot admit the ARN's next owner.
pub(super) struct Roles {
    /// The principals that have lost their ARNs, by the unique id of the role that trusts them.
    deleted: BTreeMap<String, PrincipalIds>,
}

impl Roles {
    /// Looks up the principals that the roles among `entities` trust. Only those roles can then be
    /// described with a trust policy.
    pub(super) async fn of(request: &Request<'_>, entities: &[&Entity]) -> Result<Self> {
        let bindings = Vec::from_iter(entities.iter().map(|it| &it.trusted_ids));
        let deleted = request.principals.deleted(&bindings).await?;
        Ok(Self { deleted: entities.iter().map(|it| it.unique_id.clone()).zip(deleted).collect() })
    }

    /// Like [`Self::of`], for the roles in `profiles`.
    pub(super) async fn in_profiles(
        request: &Request<'_>,
        profiles: &[&InstanceProfile],
    ) -> Result<Self> {
        let roles = Vec::from_iter(profiles.iter().filter_map(|it| it.role_in(&request.directory)));
        Self::of(request, &roles).await
    }

    fn trust_policy(&self, role: &Entity) -> Option<String> {
        let deleted = self.deleted.get(&role.unique_id)?;
        Some(document(&deleted.substitute_in(role.trust_policy.as_ref()?)))
    }

    /// Like [`entity`], but a role has its trust policy.
    pub(super) fn entity(&self, request: &Request<'_>, described: &Entity) -> Value {
        let mut view = entity(request, described);
        view["AssumeRolePolicyDocument"] = json!(self.trust_policy(described));
        view
    }
}

/// Describes an entity. A role needs [`Roles::entity`], which adds the trust policy.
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
pub(super) fn instance_profile(
    request: &Request<'_>,
    profile: &InstanceProfile,
    roles: &Roles,
) -> Value {
    let role = profile.role_in(&request.directory).map(|role| {
        json!({
            "RoleName": role.name,
            "RoleId": role.unique_id,
            "Arn": role.arn(),
            "Path": role.path,
            "CreateDate": Timestamp(role.created).iso8601(),
            "AssumeRolePolicyDocument": roles.trust_policy(role),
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
