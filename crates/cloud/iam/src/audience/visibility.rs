//! Decides whether the caller of an access review could read a user's or role's policies through
//! the IAM API. A review must not reveal policies that IAM would hide from its caller.

use std::collections::HashMap;

use casemate_aws_wire::{AccountId, Tags};

use crate::policy::{Access, Budget, tag_context};
use crate::records::{Entity, Kind};
use crate::{Call, CallerKind};

/// The caller of a review, with the permissions found for it so far.
pub(super) struct Viewer<'a> {
    call: &'a Call<'a>,
    reads_everything: bool,
    /// Cached results for groups and managed policies, by unique id. Many users and roles share
    /// them.
    shared: HashMap<String, bool>,
    has_hidden: bool,
}

/// Returns the IAM operations that are needed to read everything that `entity` contributes to an
/// access decision.
fn operations(entity: &Entity) -> Vec<String> {
    let noun = entity.kind.noun();
    let mut needed = match entity.kind {
        Kind::Policy => return vec!["GetPolicy".into(), "GetPolicyVersion".into()],
        Kind::User => vec!["ListUsers".into(), "GetUser".into(), "ListGroupsForUser".into()],
        Kind::Role => vec!["ListRoles".into(), "GetRole".into()],
        Kind::Group => Vec::new(),
    };
    needed.extend([format!("List{noun}Policies"), format!("ListAttached{noun}Policies")]);
    needed.extend((!entity.inline.is_empty()).then(|| format!("Get{noun}Policy")));
    needed
}

fn permits(call: &Call<'_>, operation: &str, resource: &str, entity: Option<&Entity>) -> bool {
    let caller = call.caller;
    let none = Tags::new();
    let context = |key: &str| match key {
        "iam:permissionsboundary" => Vec::from_iter(entity.and_then(|it| it.boundary.clone())),
        _ => {
            let key = key.replacen("iam:resourcetag", "aws:resourcetag", 1);
            tag_context(&key, entity.map_or(&none, |it| &it.tags), &none)
        }
    };

    let action = format!("iam:{operation}");
    let access = Access { context: &context, ..Access::new(&action, resource) };

    let may_call_iam = caller.session.is_none() || caller.kind == CallerKind::AssumedRole;
    may_call_iam && call.decide_within(&access, &Budget::default()).is_ok()
}

impl<'a> Viewer<'a> {
    pub(super) fn new(call: &'a Call<'a>) -> Self {
        let reads_everything = permits(call, "GetAccountAuthorizationDetails", "*", None);
        Self { call, reads_everything, shared: HashMap::new(), has_hidden: false }
    }

    pub(super) const fn account(&self) -> &'a AccountId {
        &self.call.caller.account
    }

    pub(super) const fn has_hidden(&self) -> bool {
        self.has_hidden
    }

    /// Whether the caller may read all of `entities`, which are a user or role with its groups and
    /// managed policies.
    pub(super) fn may_read(&mut self, entities: &[&Entity]) -> bool {
        let may_read = self.reads_everything || entities.iter().all(|it| self.may_read_one(it));
        self.has_hidden |= !may_read;
        may_read
    }

    fn may_read_one(&mut self, entity: &Entity) -> bool {
        let call = self.call;
        let decide = || {
            let arn = entity.arn();
            let list = entity.kind.arn(&entity.account, &entity.path, "");
            operations(entity).iter().all(|operation| match operation.as_str() {
                "ListUsers" | "ListRoles" => permits(call, operation, &list, None),
                _ => permits(call, operation, &arn, Some(entity)),
            })
        };
        match entity.kind {
            Kind::User | Kind::Role => decide(),
            Kind::Group | Kind::Policy => {
                *self.shared.entry(entity.unique_id.clone()).or_insert_with(decide)
            }
        }
    }
}
