//! `SimulatePrincipalPolicy`, which runs the evaluator that authorizes real calls.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use casemate_aws_wire::{AccountId, Arn, Code, Error, Result, Text, input};
use serde_json::{Value, json};

use super::input::check_document_size;
use super::request::{Conditions, Outcome, Request, missing};
use crate::Caller;
use crate::limits::INLINE_SIZE;
use crate::policy::time::{EXACT_CURRENT_TIME, EXACT_ISSUE_TIME};
use crate::policy::{
    Access, Budget, Denial, Policy, PolicyKind, PrincipalIds, ResourcePolicy, decide, same_key,
    tag_values,
};
use crate::records::Kind;

input! {
    struct Entry { context_key_name: Text<5, 256>, context_key_values: Option<Vec<String>> }
    struct Simulation {
        policy_source_arn: Text<20, 2048>,
        action_names: Vec<Text<3, 128>>,
        resource_arns: Option<Vec<Text<1, 2048>>>,
        policy_input_list: Option<Vec<String>>,
        permissions_boundary_policy_input_list: Option<Vec<String>>,
        resource_policy: Option<String>,
        resource_owner: Option<Text<1, 2048>>,
        caller_arn: Option<String>,
        context_entries: Option<Vec<Entry>>,
    }
}

fn parse(document: &str, kind: PolicyKind, name: String) -> Result<Arc<Policy>> {
    let invalid = |message| Error::new(Code::InvalidInput, message);
    check_document_size(document, 4 * INLINE_SIZE).map_err(|error| invalid(error.message))?;
    let policy = Policy::parse(document, kind).map_err(|error| invalid(error.to_string()))?;
    Ok(Arc::new(policy.named(name)))
}

fn parse_list(documents: Option<&Vec<String>>, member: &str) -> Result<Vec<Arc<Policy>>> {
    let named = |(position, document): (usize, &String)| {
        parse(document, PolicyKind::Identity, format!("{member}.{position}"))
    };
    (1..).zip(documents.into_iter().flatten()).map(named).collect()
}

/// Authorizes the simulation, and assembles the simulated principal from its stored policies and
/// the extra policies in the request.
fn principal(request: &Request<'_>, input: &Simulation) -> Result<Caller> {
    let arn = &*input.policy_source_arn;
    let source = request.directory.find(arn).filter(|entity| entity.kind != Kind::Policy);
    request.authorize(arn, Conditions::default().on(source))?;
    let mut caller = request.directory.simulated(source.ok_or_else(|| missing("entity", arn))?)?;

    let excludes = request.params.iter().any(|(name, _)| name.starts_with("PolicyExclusionList."));
    if excludes || input.caller_arn.as_ref().is_some_and(|other| other != arn) {
        let message =
            "PolicyExclusionList and a CallerArn other than PolicySourceArn are not supported.";
        return Err(Error::new(Code::InvalidInput, message));
    }

    caller.policies.extend(parse_list(input.policy_input_list.as_ref(), "PolicyInputList")?);
    let boundary = input.permissions_boundary_policy_input_list.as_ref();
    let boundary = parse_list(boundary, "PermissionsBoundaryPolicyInputList")?;
    caller.boundary = Some(boundary).filter(|it| !it.is_empty()).or(caller.boundary);
    Ok(caller)
}

/// Finds the `MatchedStatements` of a result. Each identity policy is evaluated alone, and is
/// listed if it reaches the overall decision: an allow if `allowed`, and an explicit deny
/// otherwise.
fn deciding(caller: &Caller, access: &Access<'_>, budget: &Budget, allowed: bool) -> Vec<Value> {
    let access = Access { owner: None, policy: ResourcePolicy::None, ..*access };
    let mut alone = Caller { boundary: None, ..caller.clone() };
    let decides = |policy: &&Arc<Policy>| {
        alone.policies = vec![Arc::clone(policy)];
        match decide(&alone, &access, budget) {
            Ok(()) => allowed,
            Err(denial) => !allowed && matches!(denial, Denial::ExplicitDeny { .. }),
        }
    };

    let source = |policy: &Arc<Policy>| {
        // An inline policy is named `NAME of ARN`, and a managed policy by its ARN. Extract the
        // bare name from either.
        let name = policy.name().and_then(|it| it.split(' ').next()?.rsplit('/').next());
        json!({ "SourcePolicyId": name })
    };
    caller.policies.iter().filter(decides).map(source).collect()
}

/// Simulates one action on one resource, and returns its entry in `EvaluationResults`.
fn evaluate(
    input: &Simulation,
    caller: &Caller,
    access: Access<'_>,
    budget: &Budget,
) -> Result<Value> {
    let absent = Mutex::new(BTreeSet::new());
    let entries = input.context_entries.as_deref().unwrap_or_default();
    let context = |key: &str| {
        // Leave out the exact times, so that date conditions use only the times in the request's
        // context entries.
        if matches!(key, EXACT_CURRENT_TIME | EXACT_ISSUE_TIME) {
            return Vec::new();
        }
        budget.spend(entries.len() * key.len() * 4);
        let given = entries.iter().find(|entry| same_key(&entry.context_key_name, key));
        let values = match (given, key.strip_prefix("aws:principaltag/")) {
            (Some(entry), _) => entry.context_key_values.clone().unwrap_or_default(),
            (None, Some(name)) => tag_values(&caller.tags, name),
            (None, None) => Vec::from_iter(caller.condition_value(key)),
        };
        if values.is_empty() {
            absent.lock().unwrap_or_else(PoisonError::into_inner).insert(key.to_owned());
        }
        values
    };

    let access = Access { context: &context, ..access };
    let decision = decide(caller, &access, budget);
    let (name, matched) = match decision {
        Ok(()) => ("allowed", deciding(caller, &access, budget, true)),
        Err(Denial::ExplicitDeny { .. }) => {
            ("explicitDeny", deciding(caller, &access, budget, false))
        }
        Err(_) => ("implicitDeny", Vec::new()),
    };

    if !budget.spend(2000 + 64 * caller.policies.len()) {
        let message = "The simulation takes too many steps. Ask for fewer results with MaxItems.";
        return Err(Error::new(Code::InvalidInput, message));
    }
    Ok(json!({
        "EvalActionName": access.action,
        "EvalResourceName": access.resource,
        "EvalDecision": name,
        "MatchedStatements": matched,
        "MissingContextValues": *absent.lock().unwrap_or_else(PoisonError::into_inner),
    }))
}

/// Returns one result for each pair of an action and a resource.
pub(super) fn simulate(request: &Request<'_>, input: Simulation) -> Result<Outcome> {
    let caller = principal(request, &input)?;

    let resource_policy = input.resource_policy.as_ref();
    let resource_policy =
        resource_policy.map(|it| parse(it, PolicyKind::Resource, String::new())).transpose()?;
    let policy = resource_policy
        .as_ref()
        .map_or(ResourcePolicy::None, |it| ResourcePolicy::Optional(it, PrincipalIds::NONE));

    let owner =
        input.resource_owner.as_deref().map(|it| Arn::parse(it).map_or(it, |arn| arn.account));
    let owner = owner.map(AccountId::new);
    let mut resources = Vec::from_iter(input.resource_arns.iter().flatten().map(|arn| &**arn));
    resources.extend(resources.is_empty().then_some("*"));

    let page = request.page_request()?;
    let first = page.after.parse::<usize>().map_or(0, |last| last.saturating_add(1));
    let positions = (first..input.action_names.len() * resources.len()).take(page.limit + 1);
    let (positions, marker) = page.select(positions, |position| format!("{position:07}"));

    let result = |position: usize| {
        let action = position / resources.len();
        let resource = position % resources.len();
        let access = Access::new(&input.action_names[action], resources[resource]);
        evaluate(
            &input,
            &caller,
            Access { owner: owner.as_ref(), policy, ..access },
            request.call.budget(),
        )
    };
    let results = positions.into_iter().map(result).collect::<Result<Vec<_>>>()?;
    Ok(Outcome::Done(
        json!({ "EvaluationResults": results, "IsTruncated": marker.is_some(), "Marker": marker }),
    ))
}
