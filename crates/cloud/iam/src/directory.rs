//! The directory: an in-memory copy of one account's users, groups, roles and managed policies.
//!
//! IAM's operations read entities from the directory, and authentication uses it to assemble a
//! [`Caller`] with all the policies that apply to it.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};

use casemate_aws_wire::{Error, Result};
use casemate_database::{Record as _, View, allocation, footprint, heap_bytes};

use crate::builtin;
use crate::caller::{Basis, Caller, CallerKind, Session};
use crate::policy::{Policy, PolicyKind, same_key};
use crate::quotas::Overrides;
use crate::records::{AccessKey, Entity, Kind};
use crate::suspensions::Suspensions;

type Policies = Vec<Arc<Policy>>;

const DENY_ALL: &str = r#"{"Statement": {"Effect": "Deny", "Action": "*", "Resource": "*"}}"#;

/// Parses a stored identity policy. Denial messages refer to the policy as `name`.
fn parse((name, document): (String, &String)) -> Result<Arc<Policy>> {
    let policy = Policy::parse(document, PolicyKind::Identity).map_err(Error::internal)?;
    Ok(Arc::new(policy.named(name)))
}

/// An entity in a directory.
pub(crate) struct Entry {
    pub(crate) entity: Entity,
    /// The entity's parsed policies, so that callers can share them. The references are weak: the
    /// policies stay in memory only while a caller uses them, and their memory is charged to those
    /// callers.
    parsed: Mutex<Vec<Weak<Policy>>>,
    /// An upper bound on the entry's memory, including its slots in the directory's indexes.
    pub(crate) bytes: usize,
}

impl Entry {
    fn new(entity: Entity) -> Self {
        const INDEX_BYTES: usize = 320;
        const PARSED_BYTES: usize = 112;
        // For each attached policy and boundary, the directory keeps a usage count under a copy of
        // the ARN.
        let counted = 2 * heap_bytes(&(&entity.attached, &entity.boundary));
        let bytes = footprint::<Self>(&entity)
            + (INDEX_BYTES + 2 * allocation(entity.arn().len() + 16) + counted)
            + PARSED_BYTES * (entity.inline.len() + 1);
        Self { entity, parsed: Mutex::default(), bytes }
    }

    /// Returns an identity's inline policies, or a managed policy's default version. They are
    /// parsed unless a caller still holds them.
    fn policies(&self) -> Result<Policies> {
        let versions = &self.entity.versions;
        let default = versions.by_id.get(&versions.default).into_iter();
        let default = default.map(|version| (self.entity.arn(), &version.document));
        let inline = self.entity.inline.iter();
        let inline = inline.map(|(name, text)| (format!("{name} of {}", self.entity.arn()), text));
        let documents = inline.chain(default);

        let mut parsed = self.parsed.lock().unwrap_or_else(PoisonError::into_inner);
        let in_use = parsed.iter().map(Weak::upgrade).collect::<Option<Policies>>();
        if let Some(policies) = in_use.filter(|it| !it.is_empty()) {
            return Ok(policies);
        }

        let policies = documents.map(parse).collect::<Result<Policies>>()?;
        *parsed = policies.iter().map(Arc::downgrade).collect();
        Ok(policies)
    }
}

/// The entities of one account and the built-in policies, indexed by record id, ARN and unique id.
#[derive(Clone)]
pub(crate) struct Directory {
    by_id: BTreeMap<Arc<str>, Arc<Entry>>,
    by_arn: HashMap<Arc<str>, Arc<Entry>>,
    by_unique_id: HashMap<Arc<str>, Arc<Entry>>,
    /// For each managed policy's ARN, the number of identities to which the policy is attached.
    attachments: Counts,
    /// For each managed policy's ARN, the number of identities that have it as their boundary.
    boundaries: Counts,
    bytes: usize,
}

type Counts = HashMap<Arc<str>, usize>;

fn count<'a>(counts: &mut Counts, arns: impl IntoIterator<Item = &'a String>) {
    for arn in arns {
        *counts.entry(arn.as_str().into()).or_default() += 1;
    }
}

fn discount<'a>(counts: &mut Counts, arns: impl IntoIterator<Item = &'a String>) {
    for arn in arns {
        match counts.get_mut(arn.as_str()) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(arn.as_str())),
        }
    }
}

impl Default for Directory {
    fn default() -> Self {
        static BUILT_IN: LazyLock<Directory> = LazyLock::new(|| {
            const INDEX_BYTES: usize = 192;
            let (by_id, by_arn, by_unique_id, attachments, boundaries, bytes) = Default::default();
            let mut directory =
                Directory { by_id, by_arn, by_unique_id, attachments, boundaries, bytes };
            builtin::POLICIES.iter().for_each(|policy| directory.insert(policy.clone()));
            // All directories share the built-in entries, so each is charged only for its indexes.
            directory.bytes = size_of::<Directory>() + (directory.by_id.len() + 4) * INDEX_BYTES;
            directory
        });
        BUILT_IN.clone()
    }
}

impl View for Directory {
    type Record = Entity;

    const PAGE_ROWS: usize = 50;

    fn insert(&mut self, entity: Entity) {
        count(&mut self.attachments, &entity.attached);
        count(&mut self.boundaries, &entity.boundary);
        let entry = Arc::new(Entry::new(entity));
        self.bytes += entry.bytes;
        self.by_id.insert(entry.entity.id().into(), Arc::clone(&entry));
        self.by_arn.insert(entry.entity.arn().into(), Arc::clone(&entry));
        self.by_unique_id.insert(entry.entity.unique_id.as_str().into(), entry);
    }

    fn remove(&mut self, id: &str) {
        let Some(entry) = self.by_id.remove(id) else { return };
        self.bytes -= entry.bytes;
        self.by_arn.remove(entry.entity.arn().as_str());
        self.by_unique_id.remove(entry.entity.unique_id.as_str());
        discount(&mut self.attachments, &entry.entity.attached);
        discount(&mut self.boundaries, &entry.entity.boundary);
    }

    fn footprint(&self) -> usize {
        self.bytes
    }
}

impl Directory {
    pub(crate) fn find(&self, arn: &str) -> Option<&Entity> {
        self.by_arn.get(arn).map(|entry| &entry.entity)
    }

    /// The entity with this record id.
    pub(crate) fn get(&self, id: &str) -> Option<&Entity> {
        self.by_id.get(id).map(|entry| &entry.entity)
    }

    pub(crate) fn by_unique_id(&self, unique_id: &str) -> Option<&Entity> {
        self.by_unique_id.get(unique_id).map(|entry| &entry.entity)
    }

    /// Returns the id of a group, or the ARN of a managed policy, that applies to this user or role
    /// but has no record.
    ///
    /// The API deletes neither while it is in use, so the record was lost or removed from the
    /// database directly. It may have held a Deny, so the user or role must be refused.
    pub(crate) fn missing_group_or_policy(&self, unique_id: &str) -> Option<&str> {
        let owner = self.by_unique_id(unique_id)?;
        let groups = owner.groups.iter().filter_map(|id| self.by_unique_id(id));
        let mut policies =
            groups.chain([owner]).flat_map(|it| it.attached.iter().chain(&it.boundary));
        let group = owner.groups.iter().find(|id| self.by_unique_id(id).is_none());
        group.or_else(|| policies.find(|arn| self.find(arn).is_none())).map(String::as_str)
    }

    /// Iterates over all entities in the order of their record ids.
    pub(crate) fn entities(&self) -> impl Iterator<Item = &Entity> {
        self.by_id.values().map(|entry| &entry.entity)
    }

    /// The number of identities that have a policy as their permissions boundary.
    pub(crate) fn boundaries(&self, policy: &Entity) -> usize {
        self.boundaries.get(policy.arn().as_str()).copied().unwrap_or_default()
    }

    pub(crate) fn attachments(&self, policy: &Entity) -> usize {
        self.attachments.get(policy.arn().as_str()).copied().unwrap_or_default()
    }

    /// Returns the parsed managed policies with these ARNs, and adds their entries to `basis`.
    fn managed<'a>(
        &self,
        arns: impl IntoIterator<Item = &'a String>,
        basis: &mut Basis,
    ) -> Result<Policies> {
        let mut policies = Vec::new();
        for entry in arns.into_iter().filter_map(|arn| self.by_arn.get(arn.as_str())) {
            policies.extend(entry.policies()?);
            basis.entries.push(Arc::clone(entry));
        }
        Ok(policies)
    }

    /// Assembles the caller that signs with `key`. Returns `None` if the key's owner has been
    /// deleted.
    pub(crate) fn caller(
        &self,
        key: &AccessKey,
        suspensions: Arc<Suspensions>,
        quotas: Arc<Overrides>,
    ) -> Result<Option<Caller>> {
        let interruptions = key.deactivations.wrapping_add(suspensions.count(&key.account));
        let rate_key = key.session.as_ref().map_or_else(
            || key.id.clone(),
            |session| {
                format!("{}/{}", key.owner, session.source.as_ref().map_or("", |it| &it.holder))
            },
        );
        let mut caller = Caller {
            access_key_id: key.id.clone(),
            access_key_version: (key.created, interruptions),
            basis: Basis { suspensions, quotas, rate_key, ..Basis::default() },
            via_service: key.via_service.clone(),
            session: key.session.clone(),
            ..Caller::root(&key.account)
        };

        if key.principal_id() != key.account {
            let Some(owner) = self.by_unique_id(key.principal_id()) else { return Ok(None) };
            self.apply_identity(&mut caller, owner)?;
            if let (Kind::Role, Some(session)) = (owner.kind, &key.session) {
                (caller.arn, caller.user_id) = owner.session_names(&session.name);
                self.apply_session(&mut caller, session)?;
            }
        }

        if key.is_federated() {
            let Some(session) = &key.session else { return Ok(None) };
            (caller.kind, caller.user_name) = (CallerKind::FederatedUser, None);
            (caller.arn, caller.user_id) = session.federated_names(&key.account);
            caller.federated_by = Some(key.principal_id().into());
            // Unlike a role session, a federated user has no permissions without a session policy.
            caller.session_policies = Some(Vec::new());
            self.apply_session(&mut caller, session)?;
        }
        Ok(Some(caller))
    }

    /// Assembles a caller without credentials from a user, group or role, for a simulation or an
    /// access review.
    pub(crate) fn simulated(&self, identity: &Entity) -> Result<Caller> {
        let mut caller = Caller::root(&identity.account);
        self.apply_identity(&mut caller, identity).map(|()| caller)
    }

    /// Gives `caller` the names, tags, boundary and policies of `owner`, and the policies of the
    /// owner's groups.
    fn apply_identity(&self, caller: &mut Caller, owner: &Entity) -> Result<()> {
        let ids = owner.groups.iter().chain([&owner.unique_id]);
        for identity in ids.filter_map(|id| self.by_unique_id.get(id.as_str())) {
            caller.policies.extend(identity.policies()?);
            caller.policies.extend(self.managed(&identity.entity.attached, &mut caller.basis)?);
            caller.basis.entries.push(Arc::clone(identity));
        }

        let boundary = owner.boundary.as_ref().map(|arn| self.managed([arn], &mut caller.basis));
        caller.boundary = boundary.transpose()?;

        caller.kind =
            if owner.kind == Kind::Role { CallerKind::AssumedRole } else { CallerKind::User };
        (caller.arn, caller.principal_arn) = (owner.arn(), owner.arn());
        caller.user_id.clone_from(&owner.unique_id);
        caller.user_name = (owner.kind == Kind::User).then(|| owner.name.clone());
        caller.tags = owner.tags.clone();
        Ok(())
    }

    /// Adds a session's tags and session policies to `caller`. A session tag replaces a principal's
    /// tag with the same key.
    fn apply_session(&self, caller: &mut Caller, session: &Session) -> Result<()> {
        for (key, value) in &session.tags {
            caller.tags.retain(|other, _| !same_key(other, key));
            caller.tags.insert(key.clone(), value.clone());
        }

        if session.policy.is_some() || !session.policy_arns.is_empty() {
            let mut policies = self.managed(&session.policy_arns, &mut caller.basis)?;
            // A deleted session policy may have held any Deny, so the session is then denied
            // everything.
            let is_deleted =
                |arn: &&String| !self.find(arn).is_some_and(|it| session.was_issued_with(it));
            if let Some(arn) = session.policy_arns.iter().find(is_deleted) {
                policies = vec![parse((format!("{arn} (deleted)"), &DENY_ALL.into()))?];
            }
            let inline = session.policy.as_ref().map(|document| ("inline".into(), document));
            policies.extend(inline.map(parse).transpose()?);
            caller.session_policies = Some(policies);
        }
        Ok(())
    }
}
