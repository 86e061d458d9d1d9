//! Builds the rows of an access review: what one subject may do with a key, under which conditions,
//! and why.

use std::collections::{BTreeMap, BTreeSet};

use casemate_iam::policy::{Certainty, PrincipalMatch};
use casemate_iam::{Caller, Subject};
use serde::Serialize;
use serde_json::json;

use super::actions::Action;
use super::grantees::{Grantee, Grantees, Granting};
use crate::model::arn;
use crate::state::LoadedKey;

/// The most conditions that are shown for one action, and the most reasons for one row.
const LINES_MAX: usize = 12;
/// The most characters that are shown of the conditions of one statement or grant.
const LINE_CHARACTERS: usize = 1000;

/// Actions that a subject is allowed under the same conditions.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Ability {
    pub(super) is_use: bool,
    pub(super) actions: Vec<&'static str>,
    /// The conditions in words. There are none if every request is allowed.
    pub(super) conditions: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Row {
    /// A `SubjectKind`, or `Service`.
    kind: serde_json::Value,
    pub(super) name: String,
    pub(super) is_outsider: bool,
    is_unread: bool,
    pub(super) abilities: Vec<Ability>,
    /// The deciding statements and grants, in words.
    pub(super) reasons: Vec<String>,
    /// The number of grants to the subject, of which `reasons` may name only some.
    grants: usize,
}

/// Why an action is allowed, and on what that depends.
#[derive(Default)]
struct Explanation {
    reasons: BTreeSet<String>,
    conditions: BTreeSet<String>,
    /// The number of grants of each cited grantee.
    grant_counts: BTreeMap<String, usize>,
}

impl Explanation {
    /// Adds a statement or a grant, which `source` names.
    fn cite(&mut self, source: &str, denies: bool, conditions: &[String]) {
        let verb = if denies { "Can be denied by" } else { "Allowed by" };
        self.reasons.insert(format!("{verb} {source}"));

        if !conditions.is_empty() {
            let word = if denies { "Unless" } else { "If" };
            let mut text = conditions.join(" and ");
            if let Some((end, _)) = text.char_indices().nth(LINE_CHARACTERS) {
                text.replace_range(end.., "…");
            }
            self.conditions.insert(format!("{word} {text}, by {source}"));
        }
    }

    fn cite_grants(&mut self, grantee: &Grantee, grants: &Granting) {
        self.grant_counts.insert(grantee.first_grant.clone(), grantee.grant_count);
        for grant in &grants.cited {
            self.cite(&format!("the grant {:.16}…", grant.id), false, &grant.conditions);
        }
        if grants.uncited > 0 {
            let count = grants.uncited;
            self.conditions.insert(format!("Or under the conditions of further grants: {count}"));
        }
    }
}

fn shortened(lines: BTreeSet<String>) -> Vec<String> {
    let more = lines.len().saturating_sub(LINES_MAX);
    let rest = (more > 0).then(|| format!("And {more} more"));
    lines.into_iter().take(LINES_MAX).chain(rest).collect()
}

impl Row {
    fn new(kind: serde_json::Value, name: &str, permitted: Vec<(&Action, Explanation)>) -> Self {
        let mut abilities = Vec::<Ability>::new();
        let mut reasons = BTreeSet::new();
        let mut grant_counts = BTreeMap::new();
        for (action, explanation) in permitted {
            grant_counts.extend(explanation.grant_counts);
            reasons.extend(explanation.reasons);
            let is_use = action.is_use;
            let conditions = shortened(explanation.conditions);
            match abilities.iter_mut().find(|it| it.is_use == is_use && it.conditions == conditions)
            {
                Some(same) => same.actions.push(action.name),
                None => abilities.push(Ability { is_use, actions: vec![action.name], conditions }),
            }
        }

        abilities.sort_by_key(|it| !it.conditions.is_empty());
        Self {
            kind,
            name: name.into(),
            is_outsider: false,
            is_unread: false,
            abilities,
            reasons: shortened(reasons),
            grants: grant_counts.values().sum(),
        }
    }

    /// The names, actions, conditions and reasons that the row shows.
    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        let actions = self.abilities.iter().flat_map(|it| it.actions.iter().copied());
        let conditions = self.abilities.iter().flat_map(|it| &it.conditions);
        let others = conditions.chain(&self.reasons).chain([&self.name]);
        actions.chain(others.map(String::as_str))
    }

    fn ability_for(&self, action: &Action) -> Option<&Ability> {
        self.abilities.iter().find(|it| it.actions.contains(&action.name))
    }
}

pub(super) struct Review<'a> {
    pub(super) key: &'a LoadedKey,
    pub(super) actions: Vec<Action>,
    pub(super) grantees: Grantees,
}

impl Review<'_> {
    /// Returns `None` if no request of `subject` for `action` is allowed.
    fn explain(&self, subject: &Subject, action: &Action) -> Option<Explanation> {
        let key = self.key;
        let mut cited_grants = Vec::new();
        let mut grants = |caller: &Caller| {
            let permits = self.grantees.permits(caller, action.name);
            cited_grants.extend(permits.iter().map(|it| (it.grantee, it.grants)));
            let closest = |must_be_certain: bool| {
                let usable =
                    permits.iter().filter(|it| it.grants.is_unconditional() || !must_be_certain);
                usable.map(|it| it.closeness).max().unwrap_or(PrincipalMatch::None)
            };
            [closest(true), closest(false)]
        };
        let outlook = action.foresee(subject, key, &key.parsed_policy, &mut grants);

        let on_aliases = if action.needs_alias {
            subject.foresee_on_all(&action.qualified, &arn(&key.region, &key.account, "alias/"))
        } else {
            Certainty::Allowed
        };
        if outlook.certainty.min(on_aliases) == Certainty::Denied {
            return None;
        }

        let mut explanation = Explanation::default();
        for citation in &outlook.citations {
            let policy = match &citation.policy {
                Some(name) => subject.describe_policy(name),
                None => Some("the key policy".into()),
            };
            let Some(policy) = policy else { continue };
            let source = format!("statement {} of {policy}", citation.statement);
            explanation.cite(&source, citation.denies, &citation.conditions);
        }
        for (grantee, grants) in cited_grants {
            explanation.cite_grants(grantee, grants);
        }

        let conditions = &mut explanation.conditions;
        conditions.extend(outlook.proviso.map(String::from));
        if outlook.certainty == Certainty::Allowed {
            conditions.clear();
        } else if subject.is_unread {
            conditions.insert("If its own policies permit".into());
        } else if conditions.is_empty() {
            conditions.insert("If the policies are not too complex for the request".into());
        }
        if on_aliases == Certainty::Conditional && !subject.is_unread {
            conditions.insert("If its IAM policies also allow it on the alias".into());
        }
        Some(explanation)
    }

    /// Builds the row of `subject`. For a federated user, `issuer` is the row of the user who
    /// federates it, and what that row already shows is left out.
    fn row(&self, subject: &Subject, issuer: Option<&Row>) -> Row {
        let is_outsider = subject.kind.is_outsider();
        let mut permitted = Vec::new();
        for action in &self.actions {
            let is_shown = issuer.is_some_and(|it| it.ability_for(action).is_some());
            if is_shown || (is_outsider && !action.is_for_other_accounts) {
                continue;
            }
            permitted.extend(self.explain(subject, action).map(|it| (action, it)));
        }

        let row = Row::new(json!(subject.kind), &subject.name, permitted);
        Row { is_outsider, is_unread: subject.is_unread, ..row }
    }

    /// Builds the rows for one group of subjects: either a user followed by its federated users, or
    /// a single other subject.
    pub(super) fn rows(&self, subjects: &[Subject]) -> Vec<Row> {
        let mut rows = Vec::new();
        for subject in subjects {
            let row = self.row(subject, rows.first());
            rows.push(row);
        }
        rows
    }

    /// Builds the rows of the services that have grants.
    pub(super) fn service_rows(&self) -> impl Iterator<Item = Row> {
        self.grantees.services().map(|(name, grantee)| {
            let permitted = self.actions.iter().filter_map(|action| {
                let mut explanation = Explanation::default();
                explanation.cite_grants(grantee, grantee.granting(action.name)?);
                let registration = "If the operator has registered an access key for the service";
                explanation.conditions.insert(registration.into());
                Some((action, explanation))
            });
            Row::new("Service".into(), name, permitted.collect())
        })
    }
}
