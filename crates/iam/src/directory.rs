//! One account's entities, from which callers are assembled.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use casemate_aws_wire::{Error, Result};

use crate::builtin;
use crate::caller::{Caller, CallerKind, Session};
use crate::policy::{Policy, PolicyKind, same_key};
use crate::records::{AccessKey, Entity, Kind};

type Policies = Vec<Arc<Policy>>;

/// Denials call the policy `name`.
fn parse((name, document): (String, &String)) -> Result<Arc<Policy>> {
    let policy = Policy::parse(document, PolicyKind::Identity).map_err(Error::internal)?;
    Ok(Arc::new(policy.named(name)))
}

struct Entry {
    entity: Entity,
    /// Parsed on first use and shared by all callers.
    parsed: OnceLock<Result<Policies>>,
}

impl Entry {
    /// An identity's inline policies, or a managed policy's default version.
    fn policies(&self) -> Result<Policies> {
        let versions = &self.entity.versions;
        let default = versions.by_id.get(&versions.default).into_iter();
        let default = default.map(|version| (self.entity.arn(), &version.document));
        let inline = self.entity.inline.iter();
        let inline = inline.map(|(name, text)| (format!("{name} of {}", self.entity.arn()), text));
        let documents = inline.chain(default);
        self.parsed.get_or_init(|| documents.map(parse).collect()).clone()
    }
}

pub(crate) struct Directory {
    by_arn: HashMap<String, Arc<Entry>>,
    by_unique_id: HashMap<String, Arc<Entry>>,
}

impl Directory {
    pub(crate) fn new(entities: Vec<Entity>) -> Self {
        let mut directory = Self { by_arn: HashMap::new(), by_unique_id: HashMap::new() };
        for entity in entities.into_iter().chain(builtin::POLICIES.iter().cloned()) {
            let entry = Arc::new(Entry { entity, parsed: OnceLock::new() });
            directory.by_arn.insert(entry.entity.arn(), Arc::clone(&entry));
            directory.by_unique_id.insert(entry.entity.unique_id.clone(), entry);
        }
        directory
    }

    pub(crate) fn find(&self, arn: &str) -> Option<&Entity> {
        self.by_arn.get(arn).map(|entry| &entry.entity)
    }

    fn managed<'a>(&self, arns: impl IntoIterator<Item = &'a String>) -> Result<Policies> {
        let found = arns.into_iter().filter_map(|arn| self.by_arn.get(arn));
        Ok(found.map(|entry| entry.policies()).collect::<Result<Vec<_>>>()?.concat())
    }

    /// The caller that `key` stands for, or `None` if its owner was deleted.
    pub(crate) fn caller(&self, key: &AccessKey) -> Result<Option<Caller>> {
        let mut caller = Caller {
            access_key_id: key.id.clone(),
            access_key_version: (key.created, key.deactivations),
            via_service: key.via_service.clone(),
            session: key.session.clone(),
            ..Caller::root(&key.account)
        };
        if key.owner == key.account {
            return Ok(Some(caller));
        }
        let Some(entry) = self.by_unique_id.get(&key.owner) else { return Ok(None) };
        let owner = &entry.entity;
        let groups = owner.groups.iter().filter_map(|id| self.by_unique_id.get(id));
        for identity in groups.chain([entry]) {
            caller.policies.extend(identity.policies()?);
            caller.policies.extend(self.managed(&identity.entity.attached)?);
        }
        caller.boundary = owner.boundary.as_ref().map(|arn| self.managed([arn])).transpose()?;
        caller.principal_arn = owner.arn();
        caller.tags = owner.tags.clone();
        if let (Kind::Role, Some(session)) = (owner.kind, &key.session) {
            caller.kind = CallerKind::AssumedRole;
            (caller.arn, caller.user_id) = owner.session_names(&session.name);
            self.apply_session(&mut caller, session)?;
        } else {
            caller.kind = CallerKind::User;
            (caller.arn, caller.user_id) = (owner.arn(), owner.unique_id.clone());
            caller.user_name = Some(owner.name.clone());
        }
        Ok(Some(caller))
    }

    fn apply_session(&self, caller: &mut Caller, session: &Session) -> Result<()> {
        for (key, value) in &session.tags {
            caller.tags.retain(|other, _| !same_key(other, key));
            caller.tags.insert(key.clone(), value.clone());
        }
        if session.policy.is_some() || !session.policy_arns.is_empty() {
            let mut policies = self.managed(&session.policy_arns)?;
            let inline = session.policy.as_ref().map(|document| ("inline".into(), document));
            policies.extend(inline.map(parse).transpose()?);
            caller.session_policies = Some(policies);
        }
        Ok(())
    }
}
