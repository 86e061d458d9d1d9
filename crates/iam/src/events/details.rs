//! What a service adds to the event of a call.

use std::collections::{BTreeMap, BTreeSet};

use casemate_aws_wire::{Params, Protocol};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value};

use super::members;
use crate::limits::EVENT_RESOURCES;
use crate::policy::{Access, Denial};
use crate::{Call, Effect};

/// How far the call has come with committing its event.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Commit {
    #[default]
    None,
    Attempted,
    Done,
}

#[derive(Default)]
pub(crate) struct Details {
    /// The service, and the effect if the service has the operation. The gateway sets it.
    pub(crate) operation: Option<(&'static str, Option<Effect>)>,
    pub(crate) denial: Option<Denial>,
    pub(super) commit: Commit,
    pub(super) parameters: Option<Box<RawValue>>,
    pub(super) response: Option<Box<RawValue>>,
    pub(super) additional: Map<String, Value>,
    pub(super) resources: Vec<String>,
    /// Other accounts whose resources the call was allowed to use.
    pub(super) owners: BTreeSet<String>,
    /// For an owner that must not see all parameters, those that it may see.
    pub(super) visible_parameters: BTreeMap<String, Box<RawValue>>,
    pub(super) response_for_owners: Option<Box<RawValue>>,
}

impl Details {
    /// Whether the operation changes records, and has not committed its event.
    pub(crate) fn owes_commit(&self) -> bool {
        let effect = self.operation.and_then(|(_, effect)| effect);
        effect.is_some_and(|effect| effect != Effect::Read) && self.commit != Commit::Done
    }
}

impl Call<'_> {
    /// Names a resource that the call may use in the event, which its owner then receives too.
    pub fn record_use(&self, access: &Access<'_>) {
        self.record_resource(access.resource);
        if let Some(owner) = access.other_owner(self.caller) {
            self.details().owners.insert(owner.into());
        }
    }

    /// Names a resource in the event, such as the one that the call creates.
    pub fn record_resource(&self, arn: &str) {
        let resources = &mut self.details().resources;
        let is_new = arn != "*" && !resources.iter().any(|known| known == arn);
        if is_new && resources.len() < EVENT_RESOURCES {
            resources.push(arn.into());
        }
    }

    /// Sets the event's `requestParameters`. Never pass a secret, or a member that the operation
    /// does not know, which may be one.
    pub fn record_parameters(&self, parameters: &impl Serialize) {
        self.details().parameters = to_raw_value(parameters).ok();
    }

    /// Adds to `requestParameters` those members of an object that it lacks, such as defaults.
    pub fn record_defaults(&self, defaults: Value) {
        let parameters = &mut self.details().parameters;
        let given = parameters.as_ref().and_then(|it| serde_json::from_str(it.get()).ok());
        let Value::Object(mut members) = defaults else { return };
        members.extend::<Map<_, _>>(given.unwrap_or_default());
        *parameters = to_raw_value(&members).ok();
    }

    /// Records those Query parameters that are `known`, where `N` stands for an index. The others
    /// include the signature of a presigned URL. Each appears as CloudTrail has it, and as it was
    /// sent.
    pub fn record_query(&self, params: &Params, known: &[&str]) {
        let is_known = |name: &str| known.iter().any(|pattern| is_instance(name, pattern));
        let sent = Vec::from_iter(params.iter().filter(|(name, _)| is_known(name)));
        let mut recorded =
            members::of_query(&sent, matches!(self.input.protocol, Protocol::Ec2(_)));
        let envelope = ["Action", "Version"].map(|name| Some((name, params.get(name)?)));
        for (name, value) in sent.into_iter().chain(envelope.into_iter().flatten()) {
            recorded.insert(name.into(), value.into());
        }
        self.record_parameters(&recorded);
    }

    /// Limits the `requestParameters` that another account sees, if it receives the event.
    pub fn record_parameters_for(&self, owner: &str, parameters: &impl Serialize) {
        let visible = to_raw_value(parameters).unwrap_or_default();
        self.details().visible_parameters.insert(owner.into(), visible);
    }

    /// Sets the event's `responseElements`. Never pass a secret.
    pub fn record_response(&self, elements: &impl Serialize) {
        self.details().response = to_raw_value(elements).ok();
    }

    /// Makes an operation's result the event's `responseElements`, in CloudTrail's spelling and
    /// without its credentials and tokens.
    pub fn record_result(&self, result: &impl Serialize) {
        let elements = serde_json::to_value(result).ok().and_then(members::of_result);
        self.details().response = elements.and_then(|it| to_raw_value(&it).ok());
    }

    /// Limits the `responseElements` that other accounts see, if they receive the event.
    pub fn record_response_for_owners(&self, elements: &impl Serialize) {
        self.details().response_for_owners = Some(to_raw_value(elements).unwrap_or_default());
    }

    /// Adds a member of bounded size to the event's `additionalEventData`.
    pub fn record_additional(&self, name: &str, value: &str) {
        self.details().additional.insert(name.into(), value.into());
    }
}

/// Whether the Query parameter `name` is `pattern` with an index for each `N`.
fn is_instance(name: &str, pattern: &str) -> bool {
    let mut parts = name.split('.');
    let same = |expected| match (expected, parts.next()) {
        ("N", Some(part)) => part.parse::<u32>().is_ok() && part.len() <= 10,
        (_, part) => part == Some(expected),
    };
    name.as_bytes().first() == pattern.as_bytes().first()
        && pattern.split('.').all(same)
        && parts.next().is_none()
}
