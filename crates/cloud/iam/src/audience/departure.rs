//! Predicts whether anybody keeps access to a resource after the deletion of a user or role.
//!
//! The prediction errs toward a warning. A principal *remains* only if it is certain that somebody
//! can act as that principal: the root user, the other users, and the roles that one of these can
//! assume without conditions, also through other roles. A principal *leaves* if it does not remain,
//! and the deleted one might act as it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use casemate_aws_wire::{Error, Result};
use tokio::task::consume_budget;

use super::{Subject, SubjectKind, can_call, directories};
use crate::directory::Directory;
use crate::policy::{
    Access, Certainty, Policy, PolicyKind, PrincipalIds, PrincipalMatch, ResourcePolicy,
};
use crate::records::{Entity, Kind};
use crate::{Call, Caller};

/// The users and roles of the caller's account, divided by the deletion of one of them.
pub struct Departure {
    directory: Arc<Directory>,
    root: Subject,
    /// The unique ids of the users and roles that remain.
    remaining: BTreeSet<String>,
    /// The unique ids of the users and roles that leave.
    leaving: BTreeSet<String>,
}

/// A role with its parsed trust policy.
struct Role<'a> {
    entity: &'a Entity,
    trust: Policy,
}

impl<'a> Role<'a> {
    /// Returns `None` unless `entity` is a role whose trust policy has `sts:AssumeRole`.
    fn assumable(entity: &'a Entity) -> Option<Self> {
        let trust = Policy::parse(entity.trust_policy.as_deref()?, PolicyKind::Trust).ok()?;
        trust.may_allow("sts:AssumeRole").then_some(Self { entity, trust })
    }

    fn admits(&self, subject: &Subject) -> Certainty {
        let arn = self.entity.arn();
        let policy = ResourcePolicy::Required(&self.trust, &self.entity.trusted_ids);
        let access = Access { policy, ..Access::new("sts:AssumeRole", &arn) };
        subject.foresee(&access, &|_| false, &mut |_| [PrincipalMatch::None; 2]).certainty
    }
}

/// Builds the subject of the user or role with the unique id `id`. `session` narrows a role to the
/// sessions of that name.
fn subject(directory: &Directory, id: &str, session: Option<&str>) -> Result<Subject> {
    let entity = directory.by_unique_id(id).ok_or_else(|| Error::internal("unknown identity"))?;
    let caller = directory.simulated(entity)?;
    Ok(match entity.kind {
        Kind::Role => Subject::role(entity, caller, session),
        _ => Subject::user(SubjectKind::User, caller),
    })
}

/// Removes the roles that `subject` can assume with at least the certainty `needed` from `roles`,
/// and returns their unique ids.
async fn take_assumed(
    roles: &mut Vec<Role<'_>>,
    subject: &Subject,
    needed: Certainty,
) -> Vec<String> {
    let mut assumed = Vec::new();
    for role in std::mem::take(roles) {
        if role.admits(subject) >= needed {
            assumed.push(role.entity.unique_id.clone());
        } else {
            roles.push(role);
        }
        consume_budget().await;
    }
    assumed
}

/// Returns the unique ids in `first`, and those of the `roles` that chains of `AssumeRole` reach
/// from there. The reached roles are removed from `roles`.
async fn reach(
    directory: &Directory,
    first: Vec<String>,
    roles: &mut Vec<Role<'_>>,
    needed: Certainty,
) -> Result<BTreeSet<String>> {
    let mut reached = BTreeSet::new();
    let mut waiting = VecDeque::from(first);
    while let Some(id) = waiting.pop_front() {
        if !roles.is_empty() {
            let subject = subject(directory, &id, None)?;
            waiting.extend(take_assumed(roles, &subject, needed).await);
        }
        reached.insert(id);
    }
    Ok(reached)
}

impl Departure {
    /// Prepares the predictions for the deletion of the user or role with the unique id `id`.
    pub async fn of(call: &Call<'_>, id: &str) -> Result<Self> {
        let account = &call.caller.account;
        let directory = directories(call)?.latest(account).await?;
        let root = Subject::user(SubjectKind::Root, Caller::root(account));

        let mut deleted = Vec::new();
        let mut others = Vec::new();
        let mut roles = Vec::new();
        for entity in directory.entities() {
            match entity.kind {
                _ if !can_call(entity) => {}
                _ if entity.unique_id == id => deleted.push(id.to_owned()),
                Kind::Role => roles.extend(Role::assumable(entity)),
                _ => others.push(entity.unique_id.clone()),
            }
            consume_budget().await;
        }

        others.extend(take_assumed(&mut roles, &root, Certainty::Allowed).await);
        let remaining = reach(&directory, others, &mut roles, Certainty::Allowed).await?;
        let leaving = reach(&directory, deleted, &mut roles, Certainty::Conditional).await?;
        drop(roles);
        Ok(Self { directory, root, remaining, leaving })
    }

    /// Whether a principal that leaves may have some access, and none that remains is sure to have
    /// it. `foresee` evaluates that access, and `ids` are those of the resource's policy.
    pub async fn may_end(
        &self,
        ids: &PrincipalIds,
        foresee: &(dyn Fn(&Subject) -> Certainty + Sync),
    ) -> Result<bool> {
        if foresee(&self.root) == Certainty::Allowed {
            return Ok(false);
        }

        let named_sessions = ids.0.iter().filter_map(|(arn, id)| {
            let session = arn.strip_prefix("arn:aws:sts:")?.rsplit('/').next();
            self.leaving.contains(id).then_some((id, session))
        });
        let leaving = self.leaving.iter().map(|id| (id, None)).chain(named_sessions).collect();
        if !self.any_has(leaving, Certainty::Conditional, foresee).await? {
            return Ok(false);
        }

        // The principals that the policy names are the most likely to have access.
        let named = ids.0.values().filter(|id| self.remaining.contains(*id));
        let remaining = named.chain(&self.remaining).map(|id| (id, None)).collect();
        Ok(!self.any_has(remaining, Certainty::Allowed, foresee).await?)
    }

    /// Whether one of `principals`, each a unique id and perhaps a session's name, has the access
    /// with at least the certainty `needed`.
    async fn any_has(
        &self,
        principals: Vec<(&String, Option<&str>)>,
        needed: Certainty,
        foresee: &(dyn Fn(&Subject) -> Certainty + Sync),
    ) -> Result<bool> {
        for (id, session) in principals {
            if foresee(&subject(&self.directory, id, session)?) >= needed {
                return Ok(true);
            }
            consume_budget().await;
        }
        Ok(false)
    }
}
