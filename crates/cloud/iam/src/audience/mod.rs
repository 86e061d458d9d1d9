//! Lists everybody who might have access to a resource, for an access review such as "who can use
//! this KMS key?".
//!
//! The *audience* of a resource consists of *subjects*: the root user, each user and role of the
//! resource's account, the sessions that the resource names, and other accounts. For each subject,
//! [`Subject::foresee`] tells whether an action is always, sometimes or never allowed.
//!
//! - `subject` evaluates the policies for one subject.
//! - `outsiders` builds the subjects for other accounts.
//! - `departure` finds what would be lost with a user or role.
//! - `origins` describes the policies that an evaluation cites.
//! - `visibility` hides the users and roles whose policies the reviewer may not read.

mod departure;
mod origins;
mod outsiders;
mod subject;
mod visibility;

use std::collections::BTreeMap;
use std::sync::Arc;

use casemate_aws_wire::{Arn, Error, Result};
use casemate_database::Views;

pub use self::departure::Departure;
use self::outsiders::Outsider;
pub use self::subject::{Subject, SubjectKind};
use self::visibility::Viewer;
use crate::directory::Directory;
use crate::policy::{Policy, Principal, PrincipalIds};
use crate::records::{Entity, Kind};
use crate::{Call, Caller};

/// What is needed to build a subject later. Building one parses its policies, so that is put off
/// until the review reaches the subject.
enum Source {
    Root,
    /// A user or role, by its unique id.
    Identity(String),
    /// A role session or federated user that the resource names. Holds the unique id of the role
    /// that the name is bound to, if there is one.
    Session(Option<String>),
    Outsider(Box<Outsider>),
}

/// The subjects who might have access to one resource of the caller's account, in the order of
/// their names. Other accounts come first.
pub struct Audience<'a> {
    viewer: Viewer<'a>,
    directories: Arc<Views<Directory>>,
    directory: Arc<Directory>,
    sources: BTreeMap<String, Source>,
    /// For each user or role that the resource names, its unique id and the ARN under which the
    /// resource names it.
    named: BTreeMap<String, String>,
}

/// A principal that a resource's policy or grant names, with the unique ids that the policy or
/// grant is bound to.
pub type Named<'a> = (Principal, &'a PrincipalIds);

fn directories(call: &Call<'_>) -> Result<Arc<Views<Directory>>> {
    let directories = call.caller.basis.directories.upgrade();
    directories.ok_or_else(|| Error::unavailable("The service is stopping."))
}

/// Whether `entity` is a user or role that can make calls. Nobody can assume a service-linked role.
fn can_call(entity: &Entity) -> bool {
    matches!(entity.kind, Kind::User | Kind::Role) && entity.linked_service.is_none()
}

impl<'a> Audience<'a> {
    /// Collects the audience of a resource with this `policy`. `grantees` are the further
    /// principals that the resource names, as in KMS grants.
    pub async fn of(
        call: &'a Call<'a>,
        (policy, ids): (&Policy, &PrincipalIds),
        grantees: &[Named<'_>],
    ) -> Result<Self> {
        let account = &call.caller.account;
        let directories = directories(call)?;
        let directory = directories.latest(account).await?;

        let in_policy = policy.principals().map(|it| (it.clone(), ids));
        let all = Vec::from_iter(in_policy.chain(grantees.iter().cloned()));

        let mut sources = BTreeMap::from([(Caller::root(account).arn, Source::Root)]);
        let identities = directory.entities().filter(|it| can_call(it));
        sources.extend(identities.map(|it| (it.arn(), Source::Identity(it.unique_id.clone()))));

        let mut named = BTreeMap::new();
        for (principal, ids) in &all {
            let Principal::Arn(arn) = principal else { continue };
            let Some(parsed) = Arn::parse(arn).filter(|it| it.account == account) else { continue };
            let id = ids.0.get(arn).or_else(|| Some(&directory.find(arn)?.unique_id)).cloned();
            if parsed.service == "sts" {
                sources.insert(arn.clone(), Source::Session(id));
            } else {
                named.extend(id.map(|id| (id, arn.clone())));
            }
        }

        // The exclamation mark sorts before account ids, and these sort before all ARNs.
        let public = Outsider { subject: Subject::public(policy), bound_to: None };
        for (place, outsider) in outsiders::of(account, policy, &all) {
            sources.insert(place, Source::Outsider(outsider.into()));
        }
        sources.insert("!".into(), Source::Outsider(public.into()));
        Ok(Self { viewer: Viewer::new(call), directories, directory, sources, named })
    }

    /// Returns the next entry whose sort key is greater than `after`: that key, which can serve as
    /// a page marker, and the entry's subjects. The entry and all earlier ones are removed.
    pub async fn next_after(&mut self, after: &str) -> Result<Option<(String, Vec<Subject>)>> {
        while let Some((place, source)) = self.sources.pop_first() {
            if *place > *after && !self.is_deleted(&source).await {
                let subjects = self.assemble(&place, source)?;
                return Ok(Some((place, subjects)));
            }
        }
        Ok(None)
    }

    /// Whether `source` is another account's user or role that no longer exists. If that account
    /// cannot be read, the principal is assumed to exist.
    async fn is_deleted(&self, source: &Source) -> bool {
        let Source::Outsider(outsider) = source else { return false };
        let Some((account, id)) = &outsider.bound_to else { return false };
        self.directories.latest(account).await.is_ok_and(|it| it.by_unique_id(id).is_none())
    }

    /// Whether `next_after` has consumed all entries.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.sources.is_empty()
    }

    /// Whether any user or role so far was hidden, because the caller may not read its policies.
    #[must_use]
    pub const fn has_hidden(&self) -> bool {
        self.viewer.has_hidden()
    }

    fn assemble(&mut self, name: &str, source: Source) -> Result<Vec<Subject>> {
        let directory = Arc::clone(&self.directory);
        let account = self.viewer.account();
        match source {
            Source::Root => Ok(Subject::with_federated(SubjectKind::Root, Caller::root(account))),
            Source::Outsider(outsider) => Ok(vec![outsider.subject]),
            Source::Identity(id) => match directory.by_unique_id(&id) {
                Some(entity) => self.identity(entity, None),
                None => Ok(Vec::new()),
            },
            Source::Session(id) => match Vec::from_iter(name.rsplit('/').take(3))[..] {
                [session, role, prefix] if prefix.ends_with(":assumed-role") => {
                    let role = directory.get(&Kind::Role.key(account, role));
                    let role = role.filter(|it| id.as_ref().is_none_or(|id| *id == it.unique_id));
                    role.map_or(Ok(Vec::new()), |it| self.identity(it, Some(session)))
                }
                _ => Ok(vec![Subject::named_federated(account, name)]),
            },
        }
    }

    /// Builds the subjects for a user or role. A user gives itself and its federated users. A role
    /// gives one subject: the sessions named `session`, or else all of its sessions.
    ///
    /// If the caller may not read the entity's policies, the entity appears only if the resource
    /// names it.
    fn identity(&mut self, entity: &Entity, session: Option<&str>) -> Result<Vec<Subject>> {
        let caller = self.directory.simulated(entity)?;
        let is_visible = self.viewer.may_read(&caller.basis.entities());
        let subject = match entity.kind {
            Kind::User if is_visible => {
                return Ok(Subject::with_federated(SubjectKind::User, caller));
            }
            Kind::User => Subject::user(SubjectKind::User, caller),
            _ => Subject::role(entity, caller, session),
        };
        if is_visible {
            return Ok(vec![subject]);
        }

        let session_arn = session.map(|_| subject.name.clone());
        let name = session_arn.or_else(|| self.named.get(&entity.unique_id).cloned());
        Ok(Vec::from_iter(name.map(|name| subject.unread(name))))
    }
}
