//! [`Request`] is what every IAM handler works with: the call, its parameters and the entities of
//! the caller's account. Its methods find and authorize the target entity, and split lists into
//! pages.

use std::sync::Arc;

use casemate_aws_wire::{
    AccountId, Code, Error, Member, PageRequest, Params, Result, Tags, validate,
};
use casemate_database::{
    Range, Reads, Record, Sorted, Transaction, View as _, heap_bytes, together,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::lookups::Lookups;
use super::{linked_roles, names, view};
use crate::directory::Directory;
use crate::instance_profiles::InstanceProfile;
use crate::limits::{ENTITIES_PER_KIND, PAGE_BYTES};
use crate::policy::{Access, tag_context};
use crate::records::{AccessKey, Entity, Kind};
use crate::revoking_calls::Edit;
use crate::uses::LastUse;
use crate::{Call, CallerKind, Effect, Iam, Quota, builtin};

/// The parameters that name an entity or a page. `Request` reads them for every operation, so the
/// handlers' input types can leave them out.
const COMMON: [&str; 6] = ["GroupName", "Marker", "MaxItems", "PolicyArn", "RoleName", "UserName"];

/// What a handler returns: a finished response, or a change for `Iam::perform` to store. A `Value`
/// is the response to send.
pub(super) enum Outcome {
    /// The result of a read, or of a write that the handler has committed.
    Done(Value),
    Store(Entity, Value),
    /// Stores a renamed entity in place of the record with the given id.
    Move(String, Entity),
    Delete(Entity, Value),
    StoreProfile(InstanceProfile, Value),
    /// Deletes the instance profile with this record id.
    DeleteProfile(String),
}

impl Outcome {
    pub(super) fn store(entity: Entity) -> Self {
        Self::Store(entity, json!({}))
    }

    /// Returns the records that the change writes, so that the transaction can read them in its
    /// first round trip.
    pub(super) fn records(&self) -> Reads {
        let reads = Reads::default();
        match self {
            Self::Done(_) => reads,
            Self::Store(entity, _) => reads.record::<Entity>(entity.id()),
            Self::Move(old_id, entity) => reads.records::<Entity>([old_id.clone(), entity.id()]),
            Self::Delete(entity, _) => {
                let reads = reads.count(Range::scope::<AccessKey>(&entity.unique_id));
                reads.record::<Entity>(entity.id()).record::<LastUse>(&entity.unique_id)
            }
            Self::StoreProfile(profile, _) => reads.record::<InstanceProfile>(profile.id()),
            Self::DeleteProfile(id) => reads.record::<InstanceProfile>(id),
        }
    }
}

pub(super) fn missing(what: &str, name: &str) -> Error {
    not_found(format!("The {} with name {name} cannot be found.", what.to_ascii_lowercase()))
}

pub(super) fn not_found(message: String) -> Error {
    Error::new(Code::NoSuchEntity, message).with_status(404)
}

pub(super) fn conflict(message: impl Into<String>) -> Error {
    Error::new(Code::DeleteConflict, message).with_status(409)
}

/// The values of an operation's condition keys.
#[derive(Clone, Copy, Default)]
pub(super) struct Conditions<'a> {
    pub(super) resource_tags: Option<&'a Tags>,
    pub(super) added_tags: Option<&'a Tags>,
    pub(super) removed_tag_keys: Option<&'a [String]>,
    pub(super) policy_arn: Option<&'a str>,
    /// The boundary that is being set, or else the one that the entity has.
    pub(super) boundary: Option<&'a str>,
    /// The service of a service-linked role, or the one to which a role is passed.
    pub(super) service: Option<&'a str>,
}

impl<'a> Conditions<'a> {
    /// Adds the condition values that describe `entity`: its tags and its boundary.
    pub(super) fn on(self, entity: Option<&'a Entity>) -> Self {
        let boundary = self.boundary.or_else(|| entity?.boundary.as_deref());
        Self { resource_tags: entity.map(|entity| &entity.tags), boundary, ..self }
    }

    fn values(&self, key: &str) -> Vec<String> {
        let none = Tags::new();
        match (key, self.removed_tag_keys) {
            ("iam:policyarn", _) => Vec::from_iter(self.policy_arn.map(str::to_owned)),
            ("iam:permissionsboundary", _) => Vec::from_iter(self.boundary.map(str::to_owned)),
            ("iam:awsservicename" | "iam:passedtoservice", _) => {
                Vec::from_iter(self.service.map(str::to_owned))
            }
            ("aws:tagkeys", Some(keys)) => keys.to_vec(),
            _ => tag_context(
                &key.replacen("iam:resourcetag", "aws:resourcetag", 1),
                self.resource_tags.unwrap_or(&none),
                self.added_tags.unwrap_or(&none),
            ),
        }
    }
}

pub(super) struct Request<'a> {
    pub(super) iam: &'a Iam,
    pub(super) call: &'a Call<'a>,
    pub(super) params: Params,
    pub(super) directory: Arc<Directory>,
    profiles: Option<Arc<Sorted<InstanceProfile>>>,
    pub(super) principals: Lookups<'a>,
    effect: Effect,
}

impl<'a> Request<'a> {
    pub(super) async fn new(
        iam: &'a Iam,
        call: &'a Call<'a>,
        effect: Effect,
        principals: Lookups<'a>,
    ) -> Result<Self> {
        let params = call.input.params()?;
        let account = &call.caller.account;

        // An operation that will need the profiles gets them while it waits for the directory.
        let operation = call.operation;
        let needs_profiles = operation.contains("InstanceProfile") || operation == "DeleteRole";
        let profiles = async {
            if needs_profiles { iam.instance_profiles.latest(account).await.ok() } else { None }
        };
        let (directory, profiles) = together(iam.directories.latest(account), profiles).await;
        Ok(Self { iam, call, params, directory: directory?, profiles, principals, effect })
    }

    /// The instance profiles of the caller's account, with every write before this request.
    pub(super) async fn profiles(&self) -> Result<Arc<Sorted<InstanceProfile>>> {
        match &self.profiles {
            Some(profiles) => Ok(Arc::clone(profiles)),
            None => Ok(self.iam.instance_profiles.latest(self.account()).await?),
        }
    }

    pub(super) fn account(&self) -> &'a AccountId {
        &self.call.caller.account
    }

    pub(super) fn entities_quota(&self) -> usize {
        self.call.caller.quota(Quota::EntitiesPerKind, ENTITIES_PER_KIND)
    }

    /// Fails if storing `entity` would grow a directory that is already too large.
    ///
    /// An account whose directory does not fit in a front end's cache can no longer make calls. So
    /// ordinary writes stop at three quarters of the cache's limit. The remaining room is kept for
    /// revocations, such as adding a Deny, and a part of it for small edits of policies.
    pub(super) fn check_directory_size(&self, entity: &Entity) -> Result<()> {
        let edit = self.call.details().edit;
        let sixteenths = match edit {
            _ if self.call.is_revocation() => 15,
            Edit::Bounded | Edit::Small => 13,
            Edit::Large => 12,
        };
        let bytes_max = self.iam.database.on_use().limit() / 16 * sixteenths;
        let grows = || self.directory.get(&entity.id()).map_or(0, heap_bytes) < heap_bytes(entity);
        let is_full = self.directory.footprint() > bytes_max;

        if is_full && !self.call.operation.starts_with("Attach") && grows() {
            let message = format!(
                "The account's users, groups, roles and policies take more than the {} KiB that \
                 the operator allows.",
                bytes_max >> 10
            );
            return Err(Error::new(Code::LimitExceededException, message));
        }
        Ok(())
    }

    /// Decodes and checks the operation's input. Only the parameters of `T` and the common ones are
    /// recorded in the event.
    pub(super) fn input<T: Member + Serialize>(&self) -> Result<T> {
        let input = self.call.read_query(&self.params, &COMMON)?;
        names::check_parameters(&self.params).map(|()| input)
    }

    pub(super) async fn begin(&self, reads: Reads) -> Result<Transaction> {
        self.call.begin(&self.iam.database, self.account(), reads).await
    }

    /// Commits a change together with its event. The event records `result` without any secrets.
    pub(super) async fn commit(&self, transaction: Transaction, result: Value) -> Result<Value> {
        self.call.record_result(&result);
        self.call.commit(transaction).await.map(|()| result)
    }

    pub(super) fn all(&self, kind: Kind) -> impl Iterator<Item = &Entity> {
        self.directory.entities().filter(move |entity| entity.kind == kind)
    }

    /// Finds a policy by its ARN, or an identity by its name.
    pub(super) fn find(&self, kind: Kind, name: &str) -> Result<&Entity> {
        let found = match kind {
            Kind::Policy => self.directory.find(name).filter(|entity| entity.kind == kind),
            _ => self.directory.get(&kind.key(self.account(), name)),
        };
        found.ok_or_else(|| match kind {
            Kind::Policy => {
                not_found(format!("Policy {name} does not exist or is not attachable."))
            }
            _ => missing(kind.noun(), name),
        })
    }

    /// Returns the request's parameter that names an entity of this kind, such as `UserName` or
    /// `PolicyArn`.
    pub(super) fn name(&self, kind: Kind) -> Result<&str> {
        let noun = kind.noun();
        let suffix = if kind == Kind::Policy { "Arn" } else { "Name" };
        let value = self.params.get(&format!("{noun}{suffix}"));
        validate::present(format!("{}{suffix}", noun.to_ascii_lowercase()), value)
    }

    /// Authorizes the operation on the entity that the request names, and returns a copy of it.
    pub(super) fn target(&self, kind: Kind) -> Result<Entity> {
        self.target_with(kind, Conditions::default())
    }

    pub(super) fn target_with(&self, kind: Kind, conditions: Conditions<'_>) -> Result<Entity> {
        self.named_target(kind, self.name(kind)?, conditions)
    }

    /// Like `target`, for operations in which `UserName` defaults to the caller. Returns `None` if
    /// the caller is the root user and names no user.
    pub(super) fn user_or_caller(&self) -> Result<Option<Entity>> {
        let caller = self.call.caller;
        match self.params.get("UserName").or(caller.user_name.as_deref()) {
            Some(name) => self.named_target(Kind::User, name, Conditions::default()).map(Some),
            None if caller.kind == CallerKind::Root => Ok(None),
            None => Err(Error::validation(
                "Must specify userName when calling with non-User credentials",
            )),
        }
    }

    fn named_target(&self, kind: Kind, name: &str, conditions: Conditions<'_>) -> Result<Entity> {
        let found = self.find(kind, name);
        let arn = match &found {
            Ok(entity) => entity.arn(),
            Err(_) if kind == Kind::Policy => name.into(),
            Err(_) => kind.arn(self.account(), "/", name),
        };
        self.authorize(&arn, conditions.on(found.as_ref().ok().copied()))?;

        // AWS words this error differently from the one that `find` returns for a policy to be
        // attached.
        let entity = found.map_err(|error| match kind {
            Kind::Policy => not_found(format!("Policy {name} was not found.")),
            _ => error,
        })?;

        if self.effect == Effect::Write && entity.account == builtin::ACCOUNT {
            return Err(Error::access_denied("A built-in policy cannot be changed."));
        }
        if self.effect == Effect::Write {
            linked_roles::protect(entity, self.call.operation)?;
        }
        Ok(entity.clone())
    }

    /// Authorizes an operation that has no resource.
    pub(super) fn authorize_operation(&self) -> Result<()> {
        self.authorize("*", Conditions::default())
    }

    pub(super) fn authorize(&self, arn: &str, conditions: Conditions<'_>) -> Result<()> {
        self.authorize_action(self.call.operation, arn, conditions)
    }

    /// Authorizes a creation, and the `tagging` action too if the new resource has tags.
    pub(super) fn authorize_creation(
        &self,
        tagging: &str,
        arn: &str,
        tags: &Tags,
        boundary: Option<&str>,
    ) -> Result<()> {
        let conditions = Conditions { added_tags: Some(tags), boundary, ..Conditions::default() };
        self.authorize(arn, Conditions { resource_tags: Some(tags), ..conditions })?;
        // Authorize the tagging without `aws:ResourceTag`. The permission to tag a new resource
        // must not depend on the tags that the request is about to give it.
        if tags.is_empty() { Ok(()) } else { self.authorize_action(tagging, arn, conditions) }
    }

    pub(super) fn authorize_action(
        &self,
        action: &str,
        arn: &str,
        conditions: Conditions<'_>,
    ) -> Result<()> {
        let action = format!("iam:{action}");
        let context = |key: &str| conditions.values(key);
        self.call.authorize(&Access { context: &context, ..Access::new(&action, arn) })
    }

    pub(super) fn page_request(&self) -> Result<PageRequest> {
        let limit = self.params.parsed("MaxItems")?.or(Some(100));
        PageRequest::new(self.params.get("Marker"), limit, 1000)
    }

    /// Returns a response with the requested page of `entities` in the list named `member`. The
    /// entities must be in the order of their record ids.
    pub(super) fn entity_page<'e>(
        &self,
        member: &str,
        entities: impl Iterator<Item = &'e Entity>,
    ) -> Result<Value> {
        let (entities, marker) = self.select(entities, view::size)?;
        let items = Vec::from_iter(entities.into_iter().map(|entity| view::entity(self, entity)));
        Ok(page_of(member, items, marker))
    }

    /// Selects the requested page of `entities`, and returns it with the marker for the next page.
    /// The page is cut short if the sizes of its entities add up to more than `PAGE_BYTES`.
    pub(super) fn select<'e, R: Record>(
        &self,
        entities: impl Iterator<Item = &'e R>,
        size: impl Fn(&R) -> usize,
    ) -> Result<(Vec<&'e R>, Option<String>)> {
        let mut page = self.page_request()?;
        let mut bytes = 0;
        let later = entities.skip_while(|entity| entity.id() <= page.after);
        let entities = Vec::from_iter(later.take(page.limit + 1));
        let fitting = entities.iter().take_while(|entity| {
            bytes += size(entity);
            bytes <= PAGE_BYTES
        });
        page.limit = fitting.count().clamp(1, page.limit);
        Ok(page.select(entities, |entity| entity.id()))
    }

    /// Returns a response with the requested page of `items` in the list named `member`. Each item
    /// comes with its sort key.
    pub(super) fn page(
        &self,
        member: &str,
        items: impl Iterator<Item = (String, Value)>,
    ) -> Result<Outcome> {
        let (items, marker) = self.page_request()?.select(items, |(key, _)| key.clone());
        let items: Vec<_> = items.into_iter().map(|(_, item)| item).collect();
        Ok(Outcome::Done(page_of(member, items, marker)))
    }

    pub(super) fn tag_page(&self, tags: &Tags) -> Result<Outcome> {
        self.page("Tags", tags.iter().map(|tag| (tag.0.clone(), view::tag(tag))))
    }
}

pub(super) fn page_of(member: &str, items: Vec<Value>, marker: Option<String>) -> Value {
    let mut page = json!({ "IsTruncated": marker.is_some(), "Marker": marker });
    // `json!` would copy the items.
    page[member] = items.into();
    page
}
