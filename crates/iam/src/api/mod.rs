//! The IAM API. An operation on entities is a function over the account's directory, whose
//! outcome this module stores.

mod absent;
mod access_keys;
mod entities;
mod groups;
pub(crate) mod input;
mod permissions;
mod request;
mod simulation;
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

/// Each operation, the kind of entity that it acts on, and its handler.
macro_rules! operations {
    ($($name:ident $kind:ident $handler:path;)*) => {
        fn find_operation(operation: &str) -> Option<(Kind, Handler)> {
            match operation {
                $(stringify!($name) => Some((Kind::$kind, $handler)),)*
                _ => None,
            }
        }
    };
}

operations! {
    AddUserToGroup                 Group  groups::add_user;
    AttachGroupPolicy              Group  permissions::attach;
    AttachRolePolicy               Role   permissions::attach;
    AttachUserPolicy               User   permissions::attach;
    CreateGroup                    Group  entities::create;
    CreatePolicy                   Policy entities::create;
    CreatePolicyVersion            Policy versions::create;
    CreateRole                     Role   entities::create;
    CreateUser                     User   entities::create;
    DeleteGroup                    Group  entities::delete;
    DeleteGroupPolicy              Group  permissions::delete_inline;
    DeleteLoginProfile             User   absent::login_profile;
    DeletePolicy                   Policy entities::delete;
    DeletePolicyVersion            Policy versions::delete;
    DeleteRole                     Role   entities::delete;
    DeleteRolePermissionsBoundary  Role   permissions::delete_boundary;
    DeleteRolePolicy               Role   permissions::delete_inline;
    DeleteUser                     User   entities::delete;
    DeleteUserPermissionsBoundary  User   permissions::delete_boundary;
    DeleteUserPolicy               User   permissions::delete_inline;
    DetachGroupPolicy              Group  permissions::detach;
    DetachRolePolicy               Role   permissions::detach;
    DetachUserPolicy               User   permissions::detach;
    GetGroup                       Group  groups::get;
    GetGroupPolicy                 Group  permissions::get_inline;
    GetLoginProfile                User   absent::login_profile;
    GetPolicy                      Policy entities::get;
    GetPolicyVersion               Policy versions::get;
    GetRole                        Role   entities::get;
    GetRolePolicy                  Role   permissions::get_inline;
    GetUser                        User   entities::get;
    GetUserPolicy                  User   permissions::get_inline;
    ListAccountAliases             User   absent::account_aliases;
    ListAttachedGroupPolicies      Group  permissions::list_attached;
    ListAttachedRolePolicies       Role   permissions::list_attached;
    ListAttachedUserPolicies       User   permissions::list_attached;
    ListEntitiesForPolicy          Policy permissions::list_holders;
    ListGroupPolicies              Group  permissions::list_inline;
    ListGroups                     Group  entities::list;
    ListGroupsForUser              User   groups::list_for_user;
    ListInstanceProfilesForRole    Role   absent::instance_profiles;
    ListMFADevices                 User   absent::mfa_devices;
    ListPolicies                   Policy entities::list;
    ListPolicyTags                 Policy entities::list_tags;
    ListPolicyVersions             Policy versions::list;
    ListRolePolicies               Role   permissions::list_inline;
    ListRoleTags                   Role   entities::list_tags;
    ListRoles                      Role   entities::list;
    ListSSHPublicKeys              User   absent::ssh_keys;
    ListServiceSpecificCredentials User   absent::service_credentials;
    ListSigningCertificates        User   absent::certificates;
    ListUserPolicies               User   permissions::list_inline;
    ListUserTags                   User   entities::list_tags;
    ListUsers                      User   entities::list;
    ListVirtualMFADevices          User   absent::virtual_mfa_devices;
    PutGroupPolicy                 Group  permissions::put_inline;
    PutRolePermissionsBoundary     Role   permissions::put_boundary;
    PutRolePolicy                  Role   permissions::put_inline;
    PutUserPermissionsBoundary     User   permissions::put_boundary;
    PutUserPolicy                  User   permissions::put_inline;
    RemoveUserFromGroup            Group  groups::remove_user;
    SetDefaultPolicyVersion        Policy versions::set_default;
    SimulatePrincipalPolicy        User   simulation::simulate;
    TagPolicy                      Policy entities::tag;
    TagRole                        Role   entities::tag;
    TagUser                        User   entities::tag;
    UntagPolicy                    Policy entities::untag;
    UntagRole                      Role   entities::untag;
    UntagUser                      User   entities::untag;
    UpdateAssumeRolePolicy         Role   entities::update_trust_policy;
    UpdateGroup                    Group  entities::rename;
    UpdateRole                     Role   entities::update_role;
    UpdateRoleDescription          Role   entities::update_role_description;
    UpdateUser                     User   entities::rename;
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
            call.reply_tree(match call.operation {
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
            Outcome::Move(old_id, entity) => {
                transaction.delete::<Entity>(&old_id).await?;
                transaction.put(&entity).await?;
                json!({})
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
