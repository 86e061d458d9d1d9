//! The IAM API: the table of operations, and the code that runs their handlers.
//!
//! A handler takes a `Request`, which holds the call and the directory (the cached entities) of the
//! caller's account. Most handlers that change something do not write to the database themselves.
//! They return an `Outcome` that describes the change, and `Iam::perform` stores it.

mod absent;
mod access_keys;
mod entities;
mod groups;
pub(crate) mod input;
mod instance_profiles;
mod linked_roles;
mod lookups;
mod names;
mod permissions;
mod providers;
#[cfg(test)]
mod reference;
mod request;
mod reviews;
mod scopes;
mod simulation;
mod summary;
mod versions;
mod view;

use std::pin::Pin;
use std::sync::Mutex;

use casemate_aws_wire::{Error, Protocol, Result};
use casemate_database::Record as _;
use serde_json::{Value, json};

use self::lookups::Lookups;
use self::request::{Outcome, Request, conflict};
pub use self::scopes::action_scopes;
use crate::instance_profiles::InstanceProfile;
use crate::records::{AccessKey, Entity, Kind};
use crate::uses::LastUse;
use crate::{Call, CallerKind, Effect, Iam, Operation, Reply, Service, ServiceInfo};

type Pending<'a> = Pin<Box<dyn Future<Output = Result<Outcome>> + Send + 'a>>;
type Handler = for<'a> fn(&'a Request<'a>) -> Pending<'a>;

/// Builds the table of operations. Each row gives the operation's name, its effect and its handler.
/// The handler is called with the request, the kind of entity if the row names one, and the decoded
/// input.
macro_rules! operations {
    ($($name:ident $effect:ident $module:ident::$handler:ident($($kind:ident)?) $(.$wait:tt)?;)*) => {
        const OPERATIONS: &[Operation<Handler>] = &[$(Operation {
            name: stringify!($name),
            effect: Effect::$effect,
            handler: |request| Box::pin(async move {
                $module::$handler(request, $(Kind::$kind,)? request.input()?)$(.$wait)?
            }),
        }),*];
    };
}

operations! {
    AddClientIDToOpenIDConnectProvider      Write providers::add_client_id().await;
    AddRoleToInstanceProfile                Write instance_profiles::add_role().await;
    AddUserToGroup                          Write groups::add_user();
    AttachGroupPolicy                       Write permissions::attach(Group);
    AttachRolePolicy                        Write permissions::attach(Role);
    AttachUserPolicy                        Write permissions::attach(User);
    CreateAccessKey                         Write access_keys::create().await;
    CreateGroup                             Write entities::create_group();
    CreateInstanceProfile                   Write instance_profiles::create().await;
    CreateOpenIDConnectProvider             Write providers::create().await;
    CreatePolicy                            Write entities::create_policy();
    CreatePolicyVersion                     Write versions::create();
    CreateRole                              Write entities::create_role().await;
    CreateServiceLinkedRole                 Write linked_roles::create().await;
    CreateUser                              Write entities::create_user();
    DeleteAccessKey                         Write access_keys::delete().await;
    DeleteGroup                             Write entities::delete(Group).await;
    DeleteGroupPolicy                       Write permissions::delete_inline(Group);
    DeleteInstanceProfile                   Write instance_profiles::delete().await;
    DeleteLoginProfile                      Write absent::login_profile();
    DeleteOpenIDConnectProvider             Write providers::delete().await;
    DeletePolicy                            Write entities::delete(Policy).await;
    DeletePolicyVersion                     Write versions::delete();
    DeleteRole                              Write entities::delete(Role).await;
    DeleteRolePermissionsBoundary           Write permissions::delete_boundary(Role);
    DeleteRolePolicy                        Write permissions::delete_inline(Role);
    DeleteServiceLinkedRole                 Write linked_roles::delete();
    DeleteUser                              Write entities::delete(User).await;
    DeleteUserPermissionsBoundary           Write permissions::delete_boundary(User);
    DeleteUserPolicy                        Write permissions::delete_inline(User);
    DetachGroupPolicy                       Write permissions::detach(Group);
    DetachRolePolicy                        Write permissions::detach(Role);
    DetachUserPolicy                        Write permissions::detach(User);
    GenerateCredentialReport                Read  reviews::generate_report();
    GenerateServiceLastAccessedDetails      Read  absent::service_accesses();
    GetAccessKeyLastUsed                    Read  access_keys::last_used().await;
    GetAccountAuthorizationDetails          Read  reviews::details().await;
    GetAccountPasswordPolicy                Read  absent::password_policy();
    GetAccountSummary                       Read  summary::get().await;
    GetCredentialReport                     Read  reviews::report().await;
    GetGroup                                Read  groups::get();
    GetGroupPolicy                          Read  permissions::get_inline(Group);
    GetInstanceProfile                      Read  instance_profiles::get().await;
    GetLoginProfile                         Read  absent::login_profile();
    GetOpenIDConnectProvider                Read  providers::get().await;
    GetPolicy                               Read  entities::get_policy();
    GetPolicyVersion                        Read  versions::get();
    GetRole                                 Read  entities::get_role().await;
    GetRolePolicy                           Read  permissions::get_inline(Role);
    GetServiceLinkedRoleDeletionStatus      Read  linked_roles::deletion_status();
    GetUser                                 Read  entities::get_user();
    GetUserPolicy                           Read  permissions::get_inline(User);
    ListAccessKeys                          Read  access_keys::list().await;
    ListAccountAliases                      Read  absent::account_aliases();
    ListAttachedGroupPolicies               Read  permissions::list_attached(Group);
    ListAttachedRolePolicies                Read  permissions::list_attached(Role);
    ListAttachedUserPolicies                Read  permissions::list_attached(User);
    ListEntitiesForPolicy                   Read  permissions::list_holders();
    ListGroupPolicies                       Read  permissions::list_inline(Group);
    ListGroups                              Read  entities::list(Group).await;
    ListGroupsForUser                       Read  groups::list_for_user();
    ListInstanceProfileTags                 Read  instance_profiles::list_tags().await;
    ListInstanceProfiles                    Read  instance_profiles::list().await;
    ListInstanceProfilesForRole             Read  instance_profiles::list_for_role().await;
    ListMFADevices                          Read  absent::mfa_devices();
    ListOpenIDConnectProviderTags           Read  providers::list_tags().await;
    ListOpenIDConnectProviders              Read  providers::list().await;
    ListPolicies                            Read  entities::list(Policy).await;
    ListPolicyTags                          Read  entities::list_tags(Policy);
    ListPolicyVersions                      Read  versions::list();
    ListRolePolicies                        Read  permissions::list_inline(Role);
    ListRoleTags                            Read  entities::list_tags(Role);
    ListRoles                               Read  entities::list(Role).await;
    ListSAMLProviders                       Read  absent::saml_providers();
    ListSSHPublicKeys                       Read  absent::ssh_keys();
    ListServerCertificates                  Read  absent::server_certificates();
    ListServiceSpecificCredentials          Read  absent::service_credentials();
    ListSigningCertificates                 Read  absent::certificates();
    ListUserPolicies                        Read  permissions::list_inline(User);
    ListUserTags                            Read  entities::list_tags(User);
    ListUsers                               Read  entities::list(User).await;
    ListVirtualMFADevices                   Read  absent::virtual_mfa_devices();
    PutGroupPolicy                          Write permissions::put_inline(Group);
    PutRolePermissionsBoundary              Write permissions::put_boundary(Role);
    PutRolePolicy                           Write permissions::put_inline(Role);
    PutUserPermissionsBoundary              Write permissions::put_boundary(User);
    PutUserPolicy                           Write permissions::put_inline(User);
    RemoveClientIDFromOpenIDConnectProvider Write providers::remove_client_id().await;
    RemoveRoleFromInstanceProfile           Write instance_profiles::remove_role().await;
    RemoveUserFromGroup                     Write groups::remove_user();
    SetDefaultPolicyVersion                 Write versions::set_default();
    SimulatePrincipalPolicy                 Read  simulation::simulate();
    TagInstanceProfile                      Write instance_profiles::tag().await;
    TagOpenIDConnectProvider                Write providers::tag().await;
    TagPolicy                               Write entities::tag(Policy);
    TagRole                                 Write entities::tag(Role);
    TagUser                                 Write entities::tag(User);
    UntagInstanceProfile                    Write instance_profiles::untag().await;
    UntagOpenIDConnectProvider              Write providers::untag().await;
    UntagPolicy                             Write entities::untag(Policy);
    UntagRole                               Write entities::untag(Role);
    UntagUser                               Write entities::untag(User);
    UpdateAccessKey                         Write access_keys::update().await;
    UpdateAssumeRolePolicy                  Write entities::update_trust_policy().await;
    UpdateGroup                             Write entities::rename(Group);
    UpdateOpenIDConnectProviderThumbprint   Write providers::update_thumbprints().await;
    UpdateRole                              Write entities::update_role();
    UpdateRoleDescription                   Write entities::update_role_description().await;
    UpdateUser                              Write entities::rename(User);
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

    fn effect(&self, operation: &str) -> Option<Effect> {
        Operation::effect_of(OPERATIONS, operation)
    }

    fn call<'a>(&'a self, call: &'a Call<'a>) -> Reply<'a> {
        Box::pin(async move {
            if call.caller.session.is_some() && call.caller.kind != CallerKind::AssumedRole {
                return Err(Error::access_denied(
                    "Credentials from GetSessionToken or GetFederationToken cannot call IAM.",
                ));
            }
            call.reply_tree(self.perform(call, Operation::find(OPERATIONS, call.operation)?).await?)
        })
    }
}

impl Iam {
    /// Runs an operation. A handler that returns a change runs twice: first without a lock, and
    /// then again under the account's lock against the latest directory. Only the second outcome is
    /// stored.
    async fn perform(&self, call: &Call<'_>, operation: &Operation<Handler>) -> Result<Value> {
        let (database, effect) = (&self.database, operation.effect);
        let lookups = match effect {
            Effect::Write => Lookups::Noted(Mutex::default()),
            Effect::Read | Effect::Prepare => Lookups::Direct(database),
        };

        // Reads and unauthorized calls end after this first run, so they never take the write lock.
        let request = Request::new(self, call, effect, lookups).await?;
        let reads = match (operation.handler)(&request).await? {
            Outcome::Done(result) => return Ok(result),
            change => change.records(),
        };

        let principals = request.principals.take_noted();
        let mut transaction = request.begin(reads.and(principals.clone())).await?;
        let lookups = Lookups::Fetched(database, transaction.copy(database, &principals).await?);
        let request = Request::new(self, call, effect, lookups).await?;
        let result = match (operation.handler)(&request).await? {
            Outcome::Done(result) => result,
            Outcome::Store(entity, result) => {
                request.check_directory_size(&entity)?;
                transaction.put(&entity).await?;
                result
            }
            Outcome::Move(old_id, entity) => {
                transaction.rename(&old_id, &entity).await?;
                json!({})
            }
            Outcome::Delete(entity, result) => {
                if transaction.count::<AccessKey>(&entity.unique_id).await? > 0 {
                    return Err(conflict("Cannot delete entity, must delete access keys first."));
                }

                // As at AWS, the API leaves a deleted user's role sessions valid. The console ends
                // them, because afterwards the tenant could no longer tell them from others.
                if call.origin.console && entity.kind == Kind::User {
                    let ended = self.delete_sessions_of(&mut transaction, &entity).await?;
                    call.record_additional("endedSessions", &ended.to_string());
                }
                transaction.delete::<Entity>(&entity.id()).await?;
                transaction.delete::<LastUse>(&entity.unique_id).await?;
                result
            }
            Outcome::StoreProfile(profile, result) => {
                transaction.put(&profile).await?;
                result
            }
            Outcome::DeleteProfile(id) => {
                transaction.delete::<InstanceProfile>(&id).await?;
                json!({})
            }
        };

        request.commit(transaction, result).await
    }
}
