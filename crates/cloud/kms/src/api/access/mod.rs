//! `ListKeyAccess`, the console's list of everybody who can use or administer a key. It shows only
//! what the caller could read with `GetKeyPolicy`, `ListGrants` and IAM's operations.

mod grantees;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use casemate_aws_wire::{Output, Result};
use casemate_iam::policy::{Access, Certainty, Citation, PrincipalMatch, ResourcePolicy};
use casemate_iam::{Audience, Caller, Effect, Subject, SubjectKind};
use serde::Serialize;
use serde_json::json;

use self::grantees::Grantees;
use super::{OPERATIONS, Target, policies, uses};
use crate::request::{Permission, Reach, Request, key_fact};
use crate::state::LoadedKey;
use crate::wire::{KeyId, Marker, input};

/// The most rows in one page. A browser needs about a millisecond to render each row.
const PAGE_ROWS: usize = 400;
/// A page ends early after this time, because tenants can write policies that are slow to evaluate.
const PAGE_TIME: Duration = Duration::from_secs(2);

input! {
    struct List { key_id: KeyId, marker: Marker }
}

struct Action {
    /// The action's name without the prefix `kms:`.
    name: &'static str,
    qualified: String,
    is_use: bool,
    is_for_other_accounts: bool,
    /// Whether an IAM policy must also allow the action on the alias that the request names.
    needs_alias: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Permitted {
    action: &'static str,
    is_use: bool,
    is_conditional: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    /// A [`SubjectKind`], or `Service`.
    kind: serde_json::Value,
    name: String,
    is_unread: bool,
    actions: Vec<Permitted>,
    /// The deciding statements and grants, in words.
    reasons: BTreeSet<String>,
}

/// The actions that the list covers: the operations that use `key`, and those that change it.
fn actions(key: &LoadedKey) -> Vec<Action> {
    let action = |name, is_use, is_for_other_accounts| Action {
        name,
        qualified: format!("kms:{name}"),
        is_use,
        is_for_other_accounts,
        needs_alias: false,
    };

    let changes =
        OPERATIONS.iter().filter(|it| it.effect != Effect::Read && it.target != Target::Nothing);
    // `RetireGrant` is left out, because each grant itself says who may retire it.
    let changes = changes.filter(|it| it.name != "RetireGrant");
    let changes = changes.map(|it| Action {
        needs_alias: it.target == Target::Alias,
        ..action(it.name, false, it.reach != Reach::Own)
    });

    uses(key.spec, key.usage)
        .into_iter()
        .map(|it| action(it, true, true))
        .chain(changes)
        .collect()
}

fn describe(Citation { policy, statement, denies, .. }: &Citation) -> Option<String> {
    let verb = if *denies { "Can be denied by" } else { "Allowed by" };
    match policy.as_deref() {
        None => Some(format!("{verb} statement {statement} of the key policy")),
        // A policy without a name is a placeholder for the unknown policies of another account.
        Some("") => None,
        Some(name) => Some(format!("{verb} statement {statement} of {name}")),
    }
}

struct Review<'a> {
    key: &'a LoadedKey,
    region: &'a str,
    actions: Vec<Action>,
    grantees: Grantees,
}

impl Review<'_> {
    /// The values of the condition key `name`, if they are the same in every request for this key.
    fn fact(&self, name: &str) -> Option<Vec<String>> {
        match name {
            "aws:requestedregion" => Some(vec![self.region.into()]),
            "aws:resourceaccount" => Some(vec![self.key.account.to_string()]),
            _ => key_fact(name, self.key),
        }
    }

    fn evaluate(
        &self,
        subject: &Subject,
        action: &Action,
        reasons: &mut BTreeSet<String>,
    ) -> Certainty {
        let key = self.key;
        let access = Access {
            owner: Some(&key.account),
            policy: ResourcePolicy::Required(&key.parsed_policy, &key.principal_ids),
            context: &|name| self.fact(name).unwrap_or_default(),
            ..Access::new(&action.qualified, &key.arn)
        };

        let mut grant_ids = Vec::new();
        let mut grants = |caller: &Caller| {
            let permits = self.grantees.permits(caller, action.name);
            grant_ids.extend(permits.iter().map(|it| it.id));
            let closest = |must_be_certain: bool| {
                let usable = permits.iter().filter(|it| it.is_certain || !must_be_certain);
                usable.map(|it| it.closeness).max().unwrap_or(PrincipalMatch::None)
            };
            [closest(true), closest(false)]
        };
        let outlook = subject.foresee(&access, &|name| self.fact(name).is_some(), &mut grants);

        if outlook.certainty != Certainty::Denied {
            reasons.extend(outlook.citations.iter().filter_map(describe));
            reasons.extend(grant_ids.iter().map(|id| format!("Allowed by the grant {id:.16}…")));
        }
        outlook.certainty
    }

    /// Builds the row of `subject`. For a federated user, `issuer` is the row of the user who
    /// federates it, and the actions in that row are left out.
    fn row(&self, subject: &Subject, issuer: Option<&Row>) -> Row {
        let is_outsider = matches!(subject.kind, SubjectKind::Account | SubjectKind::Public);
        let is_issuers = |action: &Action| {
            issuer.is_some_and(|row| {
                row.actions.iter().any(|permitted| permitted.action == action.name)
            })
        };

        let mut actions = Vec::new();
        let mut reasons = BTreeSet::new();
        for action in &self.actions {
            if is_outsider && !action.is_for_other_accounts || is_issuers(action) {
                continue;
            }
            let is_conditional = match self.evaluate(subject, action, &mut reasons) {
                Certainty::Denied => continue,
                Certainty::Conditional => true,
                Certainty::Allowed => action.needs_alias && subject.kind != SubjectKind::Root,
            };
            actions.push(Permitted { action: action.name, is_use: action.is_use, is_conditional });
        }

        let kind = json!(subject.kind);
        let name = subject.name.clone();
        Row { kind, name, is_unread: subject.is_unread, actions, reasons }
    }

    /// Builds the rows for one group of subjects: either a user followed by its federated users, or
    /// a single other subject.
    fn rows(&self, subjects: &[Subject]) -> Vec<Row> {
        let mut rows = Vec::new();
        for subject in subjects {
            let row = self.row(subject, rows.first());
            rows.push(row);
        }
        rows.retain(|it| !it.actions.is_empty());
        rows
    }

    /// Builds the rows of the services that have grants. Their access is always conditional,
    /// because a service needs an access key that the operator has registered for it.
    fn service_rows(&self) -> impl Iterator<Item = Row> {
        self.grantees.services().map(|(name, operations)| {
            let granted =
                || self.actions.iter().filter_map(|it| Some((it, &operations.get(it.name)?.1)));
            let actions = granted().map(|(it, _)| Permitted {
                action: it.name,
                is_use: it.is_use,
                is_conditional: true,
            });
            let reasons =
                granted().map(|(_, id)| format!("Allowed by the grant {id:.16}…")).collect();
            Row {
                kind: "Service".into(),
                name: name.into(),
                is_unread: false,
                actions: actions.collect(),
                reasons,
            }
        })
    }
}

pub(super) async fn list(request: &Request<'_>, input: List) -> Result<Output> {
    let key = request.key_with(&input.key_id, Permission::with(policies::NAME_CONDITION)).await?;
    request.kms.search_rate.admit(request.call.caller)?;
    let shows_grants = request.permits("kms:ListGrants", &key).await?;
    let grantees = match shows_grants {
        true => Grantees::read(request.kms, &key).await?,
        false => Grantees::default(),
    };

    let review =
        Review { key: &key, region: request.call.region, actions: actions(&key), grantees };
    let policy = (&*key.parsed_policy, &key.principal_ids);
    let mut audience = Audience::of(request.call, policy, &review.grantees.principals()).await?;

    let began = Instant::now();
    let mut rows = Vec::new();
    let mut after = input.marker.as_deref().unwrap_or_default().to_owned();
    // The previous subjects are kept alive, so that the policies that they share with the next
    // subjects need not be parsed again.
    let mut previous = Vec::new();
    while rows.len() < PAGE_ROWS
        && began.elapsed() < PAGE_TIME
        && let Some((place, subjects)) = audience.next_after(&after)?
    {
        rows.extend(review.rows(&subjects));
        (after, previous) = (place, subjects);
        tokio::task::yield_now().await;
    }
    drop(previous);

    let marker = (!audience.is_exhausted()).then_some(after);
    rows.extend(review.service_rows().filter(|it| marker.is_none() && !it.actions.is_empty()));
    let count = |is_use| review.actions.iter().filter(|it| it.is_use == is_use).count();
    request.reply(json!({
        "Principals": rows,
        "NextMarker": marker,
        "Uses": count(true),
        "Changes": count(false),
        "HidesIdentities": audience.has_hidden(),
        "HidesGrants": !shows_grants,
    }))
}
