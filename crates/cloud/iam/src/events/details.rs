//! The methods with which a service adds parameters, results and resources to a call's event, and
//! [`Details`], which collects them while the call runs.

use std::collections::{BTreeMap, BTreeSet};

use casemate_aws_wire::{AccountId, Member, Params, Path, Protocol, Result};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};

use super::json::{self, Json};
use super::members;
use super::record::ResourceName;
use crate::limits::EVENT_RESOURCES;
use crate::policy::{Access, Denial};
use crate::{Call, Effect};

/// Whether the call has tried to commit its event, and whether that succeeded.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Commit {
    #[default]
    None,
    Attempted,
    Done,
}

/// The resources named in an event. Most events name only one, so the list allocates only when a
/// second is added.
#[derive(Default)]
pub(super) struct Resources {
    only: Option<ResourceName>,
    several: Vec<ResourceName>,
}

impl Resources {
    pub(super) fn as_slice(&self) -> &[ResourceName] {
        if self.several.is_empty() { self.only.as_slice() } else { &self.several }
    }

    fn push(&mut self, name: ResourceName) {
        if self.as_slice().is_empty() {
            self.only = Some(name);
        } else {
            self.several.extend(self.only.take().into_iter().chain([name]));
        }
    }
}

/// What has been collected about a running call, for its event and its quotas.
#[derive(Default)]
pub(crate) struct Details {
    /// The service's name and the operation's effect, set by the gateway. The effect is `None` for
    /// an unknown operation.
    pub(crate) operation: Option<(&'static str, Option<Effect>)>,
    pub(crate) denial: Option<Denial>,
    /// The account that the call's transaction has locked. It is set once the caller has been
    /// checked again in that transaction.
    pub(crate) locked: Option<AccountId>,
    /// Set if the call has seen uncommitted writes of other calls in a shared transaction. The
    /// response must wait for this outcome.
    pub(crate) basis: Option<casemate_database::Outcome>,
    /// The bytes that the call has been charged against [`crate::Quota::Bytes`].
    pub(crate) charged_bytes: usize,
    /// The size of the records that the call writes.
    pub(crate) record_bytes: usize,
    /// How the call changes the size of the policy that it replaces.
    pub(crate) edit: crate::revoking_calls::Edit,
    /// The size of the events committed with those records.
    pub(super) event_bytes: usize,
    pub(super) commit: Commit,
    pub(super) parameters: Option<Json>,
    pub(super) response: Option<Box<RawValue>>,
    pub(super) additional: Map<String, Value>,
    pub(super) resources: Resources,
    /// Other accounts whose resources the call was allowed to use.
    pub(super) owners: BTreeSet<AccountId>,
    /// For each resource owner that must not see all parameters, the parameters that it may see.
    pub(super) visible_parameters: BTreeMap<String, Box<RawValue>>,
    pub(super) response_for_owners: Option<Box<RawValue>>,
}

impl Details {
    pub(crate) fn parameter_bytes(&self) -> usize {
        self.parameters.as_deref().map_or(0, str::len)
    }

    pub(crate) fn forget_parameters(&mut self) {
        self.parameters = None;
    }

    /// Forgets what a run of the handler has decided. The charges stay, so they are paid only once.
    pub(crate) fn forget_run(&mut self) {
        self.denial = None;
        self.locked = None;
        self.commit = Commit::None;
    }

    /// Whether the operation is one that writes, but has not yet committed its event.
    pub(crate) fn is_commit_missing(&self) -> bool {
        let effect = self.operation.and_then(|(_, effect)| effect);
        effect.is_some_and(|effect| effect != Effect::Read) && self.commit != Commit::Done
    }
}

impl Call<'_> {
    /// Adds the resource of an allowed `access` to the event. If another account owns the resource,
    /// that account receives the event too.
    pub fn record_use(&self, access: &Access<'_>) {
        self.record_resource(access.resource);
        if let Some(owner) = access.other_owner(self.caller) {
            self.details().owners.insert(owner.clone());
        }
    }

    /// Names a resource in the event, such as the one that the call creates.
    pub fn record_resource(&self, arn: &str) {
        let resources = &mut self.details().resources;
        let known = resources.as_slice();
        let is_new = arn != "*" && !known.iter().any(|name| name.as_str() == arn);
        if is_new && known.len() < EVENT_RESOURCES {
            resources.push(arn.into());
        }
    }

    /// Sets the event's `requestParameters`. Never pass a secret. Do not pass members that the
    /// operation does not know either, because they may hold secrets.
    pub fn record_parameters(&self, parameters: &impl Serialize) {
        self.details().parameters = json::serialize(parameters);
    }

    /// Adds the members of the object `defaults` to `requestParameters`, except those that the
    /// request has set.
    pub fn record_defaults(&self, defaults: Value) {
        let parameters = &mut self.details().parameters;
        let given = parameters.as_deref().and_then(|it| serde_json::from_str(it).ok());
        let Value::Object(mut members) = defaults else { return };
        members.extend::<Map<_, _>>(given.unwrap_or_default());
        *parameters = json::serialize(&members);
    }

    /// Like [`Self::read`], for a request in the Query protocol.
    ///
    /// The event records the parameters that `T` has and those listed in `common`, in CloudTrail's
    /// spelling. Other parameters are left out, because they include the signature of a presigned
    /// URL.
    pub fn read_query<T: Member + Serialize>(&self, params: &Params, common: &[&str]) -> Result<T> {
        let input = self.input.read::<T>();
        let own = json!(input.as_ref().ok());
        let is_ec2 = matches!(self.input.protocol, Protocol::Ec2(_));
        let is_known = |name: &str| {
            common.contains(&name) || has_parameter(&own, &Vec::from_iter(name.split('.')), is_ec2)
        };

        let sent = Vec::from_iter(params.iter().filter(|(name, _)| is_known(name)));
        if !sent.is_empty() {
            self.record_parameters(&members::of_query(&sent, is_ec2));
        }

        self.charge_parameters()?;
        let input = input?;
        input.check(&Path::Root).map(|()| input)
    }

    /// Limits the `requestParameters` that another account sees, if it receives the event.
    pub fn record_parameters_for(&self, owner: &AccountId, parameters: &impl Serialize) {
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

    /// Adds a member to the event's `additionalEventData`. The value is not shortened, so the
    /// caller must bound its size.
    pub fn record_additional(&self, name: &str, value: &str) {
        self.details().additional.insert(name.into(), value.into());
    }
}

/// Whether `input`, a decoded request serialized as JSON, has a member for a Query parameter.
/// `parts` is the parameter's name split at its dots.
///
/// A call ignores `policyArn`, and a list in the other protocol's form. Such a parameter must not
/// count, because it would replace the real one in CloudTrail's spelling.
fn has_parameter(input: &Value, parts: &[&str], is_ec2: bool) -> bool {
    match (input, parts, is_ec2) {
        (_, [], _) => true,
        (Value::Array(items), ["member", index, rest @ ..], false)
        | (Value::Array(items), [index, rest @ ..], true) => {
            let is_index = index.parse::<u32>().is_ok();
            is_index && items.iter().any(|item| has_parameter(item, rest, is_ec2))
        }
        (Value::Object(members), [first, rest @ ..], _)
            if first.starts_with(char::is_uppercase) =>
        {
            members.iter().any(|(name, member)| {
                name.eq_ignore_ascii_case(first) && has_parameter(member, rest, is_ec2)
            })
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::has_parameter;

    fn has(name: &str, is_ec2: bool) -> bool {
        let input = json!({ "clientID": "x", "tags": [{ "key": "a" }, { "value": "b" }] });
        has_parameter(&input, &Vec::from_iter(name.split('.')), is_ec2)
    }

    #[test]
    fn only_the_members_of_the_typed_input_are_parameters() {
        assert!(has("ClientID", false) && has("Tags.member.1.Key", false));
        assert!(has("Tags.7.Value", true) && has("Tags.000000000007.Value", true));
        for unknown in
            ["X-Amz-Signature", "ClientID.Secret", "Tags.member.1.Secret", "Tags.Secret.Key"]
        {
            assert!(!has(unknown, false) && !has(unknown, true), "{unknown}");
        }
    }

    #[test]
    fn a_spelling_that_the_call_ignores_is_no_parameter() {
        assert!(!has("clientID", false) && !has("Tags.member.1.key", false));
        assert!(!has("Tags.1.Key", false) && !has("Tags.member.1.Key", true));
    }
}
