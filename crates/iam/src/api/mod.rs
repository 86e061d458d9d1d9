//! The IAM API. An operation on entities is a function over the account's directory, whose
//! outcome this module stores.

mod access_keys;
mod entities;
mod groups;
pub(crate) mod input;
mod permissions;
mod request;
mod versions;
mod view;

use casemate_aws_wire::{Error, Protocol, Result};
use casemate_database::Record as _;
use serde_json::{Value, json};

use self::request::{Outcome, Request, conflict};
use crate::policy::{Policy, PolicyKind, PrincipalIds};
use crate::records::{AccessKey, Entity, Kind};
use crate::{Call, CallerKind, Iam, Reply, Service, ServiceInfo, principals};

type Handler = fn(&Request<'_>) -> Result<Outcome>;

const ALL: &[Kind] = &[Kind::User, Kind::Group, Kind::Role, Kind::Policy];
const IDENTITIES: &[Kind] = &[Kind::User, Kind::Group, Kind::Role];
const PRINCIPALS: &[Kind] = &[Kind::User, Kind::Role];
const TAGGED: &[Kind] = &[Kind::User, Kind::Role, Kind::Policy];

/// Operation names, in which `_` stands for each listed kind of entity.
const OPERATIONS: &[(&str, &[Kind], Handler)] = &[
    ("Create_", ALL, entities::create),
    ("Get_", TAGGED, entities::get),
    ("Delete_", ALL, entities::delete),
    ("List_s", IDENTITIES, entities::list),
    ("ListPolicies", &[Kind::Policy], entities::list),
    ("Tag_", TAGGED, entities::tag),
    ("Untag_", TAGGED, entities::untag),
    ("List_Tags", TAGGED, entities::list_tags),
    ("UpdateRole", &[Kind::Role], entities::update_role),
    ("UpdateAssumeRolePolicy", &[Kind::Role], entities::update_trust_policy),
    ("ListInstanceProfilesForRole", &[Kind::Role], entities::list_instance_profiles),
    ("GetGroup", &[Kind::Group], groups::get),
    ("AddUserToGroup", &[Kind::Group], groups::add_user),
    ("RemoveUserFromGroup", &[Kind::Group], groups::remove_user),
    ("ListGroupsForUser", &[Kind::User], groups::list_for_user),
    ("Put_Policy", IDENTITIES, permissions::put_inline),
    ("Get_Policy", IDENTITIES, permissions::get_inline),
    ("Delete_Policy", IDENTITIES, permissions::delete_inline),
    ("List_Policies", IDENTITIES, permissions::list_inline),
    ("Attach_Policy", IDENTITIES, permissions::attach),
    ("Detach_Policy", IDENTITIES, permissions::detach),
    ("ListAttached_Policies", IDENTITIES, permissions::list_attached),
    ("Put_PermissionsBoundary", PRINCIPALS, permissions::put_boundary),
    ("Delete_PermissionsBoundary", PRINCIPALS, permissions::delete_boundary),
    ("CreatePolicyVersion", &[Kind::Policy], versions::create),
    ("GetPolicyVersion", &[Kind::Policy], versions::get),
    ("DeletePolicyVersion", &[Kind::Policy], versions::delete),
    ("ListPolicyVersions", &[Kind::Policy], versions::list),
    ("SetDefaultPolicyVersion", &[Kind::Policy], versions::set_default),
];

fn find_operation(operation: &str) -> Option<(Kind, Handler)> {
    OPERATIONS.iter().find_map(|(name, kinds, handler)| {
        let kind = kinds.iter().find(|kind| name.replace('_', kind.noun()) == operation)?;
        Some((*kind, *handler))
    })
}

impl Service for Iam {
    fn info(&self) -> &'static ServiceInfo {
        &ServiceInfo {
            name: "iam",
            protocol: Protocol::Query("https://iam.amazonaws.com/doc/2010-05-08/"),
            target: "",
            message_member: "Message",
            error_codes: &[],
        }
    }

    fn call<'a>(&'a self, call: &'a Call<'a>) -> Reply<'a> {
        Box::pin(async move {
            if call.caller.session.is_some() && call.caller.kind != CallerKind::AssumedRole {
                return Err(Error::access_denied(
                    "Credentials from GetSessionToken cannot call IAM.",
                ));
            }
            call.reply(&match call.operation {
                "CreateAccessKey" => self.create_access_key(call).await?,
                "ListAccessKeys" => self.list_access_keys(call).await?,
                "UpdateAccessKey" | "DeleteAccessKey" => self.change_access_key(call).await?,
                name if name.contains("OpenIDConnectProvider") => {
                    self.call_on_providers(call).await?
                }
                _ => self.call_on_entities(call).await?,
            })
        })
    }
}

impl Iam {
    async fn trusted_ids(&self, role: &Entity) -> Result<PrincipalIds> {
        let document = role.trust_policy.as_deref().unwrap_or_default();
        let policy = Policy::parse(document, PolicyKind::Trust).map_err(Error::internal)?;
        principals::bind(&self.database, &Vec::from_iter(policy.principals())).await
    }

    async fn call_on_entities(&self, call: &Call<'_>) -> Result<Value> {
        let operation = find_operation(call.operation);
        let (kind, handler) = operation.ok_or_else(|| Error::unknown_operation(call.operation))?;
        let account = &call.caller.account;
        // Reads and refused calls end here, without the write lock.
        let request = Request::new(call, kind, self.directories.latest(account).await?)?;
        let trusted_ids = match (handler(&request)?, call.operation) {
            (Outcome::Read(result), _) => return Ok(result),
            (Outcome::Store(role, _), "CreateRole" | "UpdateAssumeRolePolicy") => {
                Some(self.trusted_ids(&role).await?)
            }
            _ => None,
        };
        let mut transaction = self.database.begin_for(account).await?;
        let directory = self.directories.latest(account).await?;
        let result = match handler(&Request::new(call, kind, directory)?)? {
            Outcome::Read(result) => result,
            Outcome::Store(mut entity, result) => {
                entity.trusted_ids = trusted_ids.unwrap_or(entity.trusted_ids);
                transaction.put(&entity).await?;
                result
            }
            Outcome::Delete(entity) => {
                if transaction.count::<AccessKey>(&entity.unique_id).await? > 0 {
                    return Err(conflict("Delete the user's access keys first."));
                }
                transaction.delete::<Entity>(&entity.id()).await?;
                json!({})
            }
        };
        transaction.commit().await?;
        Ok(result)
    }
}
