//! The IAM operations that auditors use to review an account: the credential report and
//! `GetAccountAuthorizationDetails`.

use std::collections::{BTreeMap, HashMap};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use casemate_aws_wire::{Result, Timestamp, UnixMillis, input};
use casemate_database::together;
use serde_json::{Value, json};

use super::input::{EntityType, NoMembers};
use super::request::{Outcome, Request};
use super::{versions, view};
use crate::builtin;
use crate::instance_profiles::InstanceProfile;
use crate::limits::KEYS_PER_USER;
use crate::records::{AccessKey, Account, Entity, Kind};
use crate::uses::{LastUse, UNKNOWN};

const HEADER: &str = "user,arn,user_creation_time,password_enabled,password_last_used,\
    password_last_changed,password_next_rotation,mfa_active,access_key_1_active,\
    access_key_1_last_rotated,access_key_1_last_used_date,access_key_1_last_used_region,\
    access_key_1_last_used_service,access_key_2_active,access_key_2_last_rotated,\
    access_key_2_last_used_date,access_key_2_last_used_region,access_key_2_last_used_service,\
    cert_1_active,cert_1_last_rotated,cert_2_active,cert_2_last_rotated";

input! {
    struct Details { filter: Option<Vec<EntityType>> }
}

/// A user or the root user, who gets one line in the credential report.
struct Holder {
    id: String,
    name: String,
    arn: String,
    created: UnixMillis,
}

fn report_time(millis: UnixMillis) -> String {
    Timestamp(millis).iso8601().replace('Z', "+00:00")
}

/// Quotes a CSV field if necessary. Names can contain commas and paths can contain quotes, but
/// neither can contain a line break.
fn quoted(name: &str) -> String {
    if name.contains([',', '"']) {
        format!("\"{}\"", name.replace('"', "\"\""))
    } else {
        name.into()
    }
}

fn key_columns(key: Option<&AccessKey>, uses: &HashMap<String, LastUse>) -> String {
    let Some(key) = key else { return "false,N/A,N/A,N/A,N/A".into() };
    let used = uses.get(&key.id).map_or_else(
        || [UNKNOWN; 3].join(","),
        |used| format!("{},{},{}", report_time(used.time), used.region, used.service),
    );
    format!("{},{},{used}", key.active, report_time(key.created))
}

/// `GenerateCredentialReport` has nothing to do, because `GetCredentialReport` builds the report
/// each time.
pub(super) fn generate_report(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    request.authorize_operation()?;
    Ok(Outcome::Done(json!({ "State": "COMPLETE" })))
}

pub(super) async fn report(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    request.authorize_operation()?;

    let database = &request.iam.database;
    let account = request.account();
    let users = request.all(Kind::User).map(|user| user.unique_id.clone());
    let owners = Vec::from_iter(users.chain([account.into()]));
    let (stored, all_keys) =
        together(database.get::<Account>(account), database.list_many::<AccessKey>(&owners)).await;

    let mut holders = vec![Holder {
        id: account.into(),
        name: "<root_account>".into(),
        arn: format!("arn:aws:iam::{account}:root"),
        created: stored?.map_or(UnixMillis::EPOCH, |it| it.created),
    }];
    holders.extend(request.all(Kind::User).map(|user| Holder {
        id: user.unique_id.clone(),
        name: user.name.clone(),
        arn: user.arn(),
        created: user.created,
    }));

    let mut all_keys = all_keys?;
    all_keys.sort_by(|a, b| (a.created, &a.id).cmp(&(b.created, &b.id)));
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for key in all_keys {
        keys.entry(key.owner.clone()).or_default().push(key);
    }
    let ids = Vec::from_iter(keys.values().flatten().map(|key| key.id.clone()));
    let uses = request.iam.last_uses(&ids).await?;

    let mut lines = vec![HEADER.to_owned()];
    for Holder { id, name, arn, created } in holders {
        let own = keys.get(&id).map(Vec::as_slice).unwrap_or_default();
        let own = Vec::from_iter((0..KEYS_PER_USER).map(|at| key_columns(own.get(at), &uses)));
        let name = quoted(&name);
        let arn = quoted(&arn);
        let created = report_time(created);
        let own = own.join(",");
        lines.push(format!(
            "{name},{arn},{created},false,N/A,N/A,N/A,false,{own},false,N/A,false,N/A"
        ));
    }

    Ok(Outcome::Done(json!({
        "Content": BASE64_STANDARD.encode(lines.join("\n")),
        "ReportFormat": "text/csv",
        "GeneratedTime": request.call.origin.time.iso8601(),
    })))
}

fn entity_type(entity: &Entity) -> EntityType {
    match entity.kind {
        Kind::User => EntityType::User,
        Kind::Group => EntityType::Group,
        Kind::Role => EntityType::Role,
        Kind::Policy if entity.account == builtin::ACCOUNT => EntityType::Aws,
        Kind::Policy => EntityType::Local,
    }
}

/// Estimates the bytes of an entity's details in the response. URL encoding can triple the size of
/// a document.
fn size(entity: &Entity) -> usize {
    let versions = entity.versions.by_id.values().map(|version| &version.document);
    let documents = entity.inline.values().chain(versions).map(|it| 200 + 3 * it.len());
    view::size(entity) + documents.sum::<usize>() + 300 * entity.attached.len()
}

fn identity_details(
    request: &Request<'_>,
    identity: &Entity,
    used: Option<&LastUse>,
    profiles: &[&InstanceProfile],
    roles: &view::Roles,
) -> Value {
    let inline = |(name, document): (&String, &String)| json!({ "PolicyName": name, "PolicyDocument": view::document(document) });
    let attached = identity.attached.iter().filter_map(|arn| request.directory.find(arn));

    let mut details = roles.entity(request, identity);
    details[format!("{}PolicyList", identity.kind.noun())] =
        identity.inline.iter().map(inline).collect();
    details["AttachedManagedPolicies"] = attached.map(view::attachment).collect();
    (details["Description"], details["MaxSessionDuration"]) = (Value::Null, Value::Null);

    if identity.kind == Kind::Group {
        details["Tags"] = Value::Null;
        return details;
    }
    details["Tags"] = identity.tags.iter().map(view::tag).collect();

    if identity.kind == Kind::Role {
        details["InstanceProfileList"] =
            profiles.iter().map(|it| view::instance_profile(request, it, roles)).collect();
        details["RoleLastUsed"] = view::role_use(used);
    } else {
        let groups = identity.groups.iter().filter_map(|id| request.directory.by_unique_id(id));
        details["GroupList"] = groups.map(|group| group.name.as_str()).collect();
    }
    details
}

fn policy_details(request: &Request<'_>, policy: &Entity) -> Value {
    let mut details = view::entity(request, policy);
    let ids = policy.versions.by_id.keys();
    details["PolicyVersionList"] = ids.map(|id| versions::with_document(policy, id)).collect();
    details["Tags"] = Value::Null;
    details
}

/// `GetAccountAuthorizationDetails`: lists the account's entities with their policies. A built-in
/// policy is listed only if the account uses it.
pub(super) async fn details(request: &Request<'_>, input: Details) -> Result<Outcome> {
    request.authorize_operation()?;
    let directory = &request.directory;
    let filter = input.filter.unwrap_or_default();

    let profiles = request.profiles().await?;
    let mut by_role = HashMap::<&str, Vec<&InstanceProfile>>::new();
    for profile in profiles.records() {
        by_role.entry(profile.role.as_deref().unwrap_or_default()).or_default().push(profile);
    }
    let profiles_of = |it: &Entity| by_role.get(&*it.unique_id).map_or(&[][..], Vec::as_slice);

    let wanted = directory.entities().filter(|entity| {
        (filter.is_empty() || filter.contains(&entity_type(entity)))
            && (entity.account != builtin::ACCOUNT
                || directory.attachments(entity) + directory.boundaries(entity) > 0)
    });
    let (entities, marker) = request.select(wanted, |entity| {
        let profiles = profiles_of(entity).iter().map(|it| view::profile_size(request, it));
        size(entity) + profiles.sum::<usize>()
    })?;

    let of_kind = |kind| entities.iter().copied().filter(move |entity| entity.kind == kind);
    let role_ids = Vec::from_iter(of_kind(Kind::Role).map(|role| role.unique_id.clone()));
    let uses = request.iam.last_uses(&role_ids).await?;
    let roles = view::Roles::of(request, &entities).await?;

    let mut result = json!({ "IsTruncated": marker.is_some(), "Marker": marker });
    for kind in [Kind::User, Kind::Group, Kind::Role] {
        let details = |it: &Entity| {
            identity_details(request, it, uses.get(&it.unique_id), profiles_of(it), &roles)
        };
        result[format!("{}DetailList", kind.noun())] = of_kind(kind).map(details).collect();
    }
    result["Policies"] = of_kind(Kind::Policy).map(|it| policy_details(request, it)).collect();
    Ok(Outcome::Done(result))
}
