//! An IAM call together with the entities of the caller's account.

use std::sync::Arc;

use casemate_aws_wire::{Error, Member, PageRequest, Params, Path, Result, Tags};
use casemate_database::Record as _;
use serde_json::{Value, json};

use super::input::{removed_tag_keys, requested_tags};
use super::view;
use crate::directory::Directory;
use crate::limits::PAGE_BYTES;
use crate::policy::{Access, tag_context};
use crate::records::{Entity, Kind};
use crate::{Call, builtin};

/// The parameters of all operations. Events omit any other.
const PARAMETERS: &[&str] = &[
    "AccessKeyId",
    "ActionNames.member.N",
    "AssumeRolePolicyDocument",
    "Description",
    "EntityFilter",
    "GroupName",
    "Marker",
    "MaxItems",
    "MaxSessionDuration",
    "NewGroupName",
    "NewPath",
    "NewUserName",
    "OnlyAttached",
    "Path",
    "PathPrefix",
    "PermissionsBoundary",
    "PolicyArn",
    "PolicyDocument",
    "PolicyName",
    "PolicySourceArn",
    "PolicyUsageFilter",
    "ResourceArns.member.N",
    "RoleName",
    "Scope",
    "SetAsDefault",
    "Status",
    "TagKeys.member.N",
    "Tags.member.N.Key",
    "Tags.member.N.Value",
    "UserName",
    "VersionId",
];

pub(super) enum Outcome {
    Read(Value),
    Store(Entity, Value),
    /// Stores an entity in place of the record with this id.
    Move(String, Entity),
    Delete(Entity),
}

impl Outcome {
    pub(super) fn store(entity: Entity) -> Self {
        Self::Store(entity, json!({}))
    }
}

pub(super) fn missing(what: &str, name: &str) -> Error {
    let message = format!("The {} {name} cannot be found.", what.to_ascii_lowercase());
    Error::new("NoSuchEntity", message).with_status(404)
}

pub(super) fn conflict(message: &str) -> Error {
    Error::new("DeleteConflict", message).with_status(409)
}

pub(super) struct Request<'a> {
    pub(super) call: &'a Call<'a>,
    pub(super) params: Params,
    /// The kind of entity that the operation acts on.
    pub(super) kind: Kind,
    pub(super) directory: Arc<Directory>,
}

impl<'a> Request<'a> {
    pub(super) fn new(call: &'a Call<'a>, kind: Kind, directory: Arc<Directory>) -> Result<Self> {
        let params = call.input.params()?;
        call.record_query(&params, PARAMETERS);
        Ok(Self { call, params, kind, directory })
    }

    /// The operation's own members. Those that name its target or supply condition keys are read
    /// here, for all operations alike.
    pub(super) fn input<T: Member>(&self) -> Result<T> {
        let input: T = self.call.input.read()?;
        input.check(&Path::Root).map(|()| input)
    }

    pub(super) fn all(&self, kind: Kind) -> impl Iterator<Item = &Entity> {
        self.directory.entities().filter(move |entity| entity.kind == kind)
    }

    /// Finds a policy by its ARN, or an identity by its name.
    pub(super) fn find(&self, kind: Kind, name: &str) -> Result<&Entity> {
        let found = match kind {
            Kind::Policy => self.directory.find(name).filter(|entity| entity.kind == kind),
            _ => self.directory.get(&kind.key(&self.call.caller.account, name)),
        };
        found.ok_or_else(|| missing(kind.noun(), name))
    }

    /// Authorizes the operation on the entity that the request names, and returns a copy of it.
    pub(super) fn target(&self) -> Result<Entity> {
        match self.kind {
            Kind::Policy => self.named_target(self.params.required("PolicyArn")?),
            kind => self.named_target(self.params.required(&format!("{}Name", kind.noun()))?),
        }
    }

    /// Like `target`, for operations whose user defaults to the caller. `None` is the root user.
    pub(super) fn user_or_caller(&self) -> Result<Option<Entity>> {
        let caller = self.call.caller;
        match self.params.get("UserName").or(caller.user_name.as_deref()) {
            Some(name) => self.named_target(name).map(Some),
            None if caller.kind == crate::CallerKind::Root => Ok(None),
            None => Err(Error::validation("A role session must specify UserName.")),
        }
    }

    fn named_target(&self, name: &str) -> Result<Entity> {
        let (found, operation) = (self.find(self.kind, name), self.call.operation);
        let arn = match &found {
            Ok(entity) => entity.arn(),
            Err(_) if self.kind == Kind::Policy => name.into(),
            Err(_) => Entity::new(self.kind, &self.call.caller.account, "/", name).arn(),
        };
        self.authorize(operation, &arn, found.as_ref().ok().copied())?;
        let reads = operation.starts_with("Get") || operation.starts_with("List");
        match found? {
            entity if reads || entity.account != builtin::ACCOUNT => Ok(entity.clone()),
            _ => Err(Error::access_denied("A built-in policy cannot be changed.")),
        }
    }

    /// Only a parameter that the operation uses may supply a condition key.
    pub(super) fn authorize(&self, action: &str, arn: &str, entity: Option<&Entity>) -> Result<()> {
        let is = |verb: &str| self.call.operation.strip_suffix(self.kind.noun()) == Some(verb);
        let requested = if is("Create") || is("Tag") {
            requested_tags(&self.params)?
        } else if is("Untag") {
            let keys = removed_tag_keys(&self.params)?.into_iter();
            keys.map(|key| (key.into(), String::new())).collect()
        } else {
            Tags::new()
        };
        let attaches = action.starts_with("Attach") || action.starts_with("Detach");
        let creates_principal = is("Create") && matches!(self.kind, Kind::User | Kind::Role);
        let bounds =
            creates_principal || (action.starts_with("Put") && action.ends_with("Boundary"));
        let parameter = |name| Vec::from_iter(self.params.get(name).map(str::to_owned));
        // The permission to tag a new entity cannot rest on the tags that it is about to get.
        let new_tags = (is("Create") && action == self.call.operation).then_some(&requested);
        let none = Tags::new();
        let tags = entity.map(|entity| &entity.tags).or(new_tags).unwrap_or(&none);
        let context = |key: &str| match key {
            "iam:policyarn" if attaches => parameter("PolicyArn"),
            "iam:permissionsboundary" if bounds => parameter("PermissionsBoundary"),
            "iam:permissionsboundary" => Vec::from_iter(entity.and_then(|e| e.boundary.clone())),
            _ if is("Untag") && key.starts_with("aws:requesttag/") => Vec::new(),
            _ => tag_context(
                &key.replacen("iam:resourcetag", "aws:resourcetag", 1),
                tags,
                &requested,
            ),
        };
        let action = format!("iam:{action}");
        self.call.authorize(&Access { context: &context, ..Access::new(&action, arn) })
    }

    pub(super) fn page_request(&self) -> Result<PageRequest> {
        let limit = self.params.parsed("MaxItems")?.or(Some(100));
        PageRequest::new(self.params.get("Marker"), limit, 1000)
    }

    /// One page of entities, given in the order of their record ids, as the list `member`.
    pub(super) fn entity_page<'e>(
        &self,
        member: &str,
        entities: impl Iterator<Item = &'e Entity>,
    ) -> Result<Value> {
        let (mut page, mut bytes) = (self.page_request()?, 0);
        let later = entities.skip_while(|entity| entity.id() <= page.after);
        let entities = Vec::from_iter(later.take(page.limit + 1));
        let fitting = entities.iter().take_while(|entity| {
            bytes += view::size(entity);
            bytes <= PAGE_BYTES
        });
        page.limit = fitting.count().clamp(1, page.limit);
        let (entities, marker) = page.select(entities, |entity| entity.id());
        let items = Vec::from_iter(entities.into_iter().map(|entity| view::entity(self, entity)));
        Ok(page_of(member, items, marker))
    }

    /// One page of `(sort key, item)` pairs as the list `member`.
    pub(super) fn page(
        &self,
        member: &str,
        items: impl Iterator<Item = (String, Value)>,
    ) -> Result<Value> {
        let (items, marker) = self.page_request()?.select(items, |(key, _)| key.clone());
        let items: Vec<_> = items.into_iter().map(|(_, item)| item).collect();
        Ok(page_of(member, items, marker))
    }
}

fn page_of(member: &str, items: Vec<Value>, marker: Option<String>) -> Value {
    let mut page = json!({ "IsTruncated": marker.is_some(), "Marker": marker });
    // `json!` would copy the items.
    page[member] = items.into();
    page
}
