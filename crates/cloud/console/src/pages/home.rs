//! The home page, which counts the resources that the principal may list and shows those that need
//! attention.

use askama::Template;
use casemate_aws_wire::{Error, Result};
use serde::Deserialize;
use serde_json::{Value, json};

use super::advice;
use super::clusters::{self, Cluster};
use super::content::Content;
use super::identities::{self, Identity};
use super::key_stores::{self, Store};
use super::role::REVOCATION_POLICY;
use crate::context::{Context, KMS};
use crate::fields;
use crate::format::Time;
use crate::response::is_denial;

const EXISTING: [&str; 7] = [
    "CREATE_IN_PROGRESS",
    "UNINITIALIZED",
    "INITIALIZE_IN_PROGRESS",
    "INITIALIZED",
    "ACTIVE",
    "UPDATE_IN_PROGRESS",
    "DEGRADED",
];
const URGENT_DAYS: i64 = 3;
/// The states that need attention although nothing falls due, each with its label, name and text.
const STATES_WITHOUT_DATE: [[&str; 4]; 2] = [
    [
        "PendingImport",
        "Pending import",
        "Keys without material",
        "Their material has expired, was deleted, or has not been imported yet.",
    ],
    [
        "PendingReplicaDeletion",
        "Pending deletion",
        "Keys that wait for their replicas",
        "Their waiting period begins when their last replica is deleted.",
    ],
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Deadlines {
    total_keys: usize,
    deletions: DueKeys,
    expiries: DueKeys,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DueKeys {
    keys: Vec<DueKey>,
    truncated: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DueKey {
    key_id: String,
    alias: Option<String>,
    date: Time,
    last_refused_call: Option<Time>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ExposedKeys {
    keys: Vec<ExposedKey>,
    next_marker: Option<String>,
}

/// A key that any account may use.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ExposedKey {
    key_id: String,
    alias: Option<String>,
    is_conditional: bool,
}

/// Something that needs attention.
struct Item {
    is_urgent: bool,
    label: &'static str,
    name: String,
    /// The path of the resource's page, relative to the region.
    path: String,
    text: String,
}

impl Item {
    fn of_key(key: &DueKey, label: &'static str, tab: &str, text: String) -> Self {
        let is_urgent = key.last_refused_call.is_some() || key.date.days_left() < URGENT_DAYS;
        let name = key.alias.as_ref().unwrap_or(&key.key_id).clone();
        Self { is_urgent, label, name, path: format!("keys/{}{tab}", key.key_id), text }
    }

    fn of_deletion(key: &DueKey) -> Self {
        let text = format!("Its waiting period ends on {} ({}).", key.date, key.date.relative());
        match key.last_refused_call {
            Some(time) => Self::of_key(
                key,
                "Still called",
                "",
                format!("This key is pending deletion, but was called {}. {text}", time.relative()),
            ),
            None => Self::of_key(key, "Pending deletion", "", text),
        }
    }

    fn of_expiry(key: &DueKey) -> Self {
        let text =
            format!("Its imported material expires on {} ({}).", key.date, key.date.relative());
        Self::of_key(key, "Expires", "/import", text)
    }

    fn of_exposure(key: &ExposedKey) -> Self {
        let limit = if key.is_conditional { ", if it meets the policy's conditions" } else { "" };
        Self {
            is_urgent: !key.is_conditional,
            label: "Open to all",
            name: key.alias.as_ref().unwrap_or(&key.key_id).clone(),
            path: format!("keys/{}/access", key.key_id),
            text: format!("Any account may use this key{limit}."),
        }
    }

    fn of_state([state, label, name, text]: [&'static str; 4]) -> Self {
        let path = format!("keys?state={state}");
        Self { is_urgent: false, label, name: name.into(), path, text: text.into() }
    }

    fn of_store(store: &Store) -> Option<Self> {
        Some(Self {
            is_urgent: true,
            label: "Key store failed",
            name: store.custom_key_store_name.clone(),
            path: format!("key-stores/{}", store.custom_key_store_id),
            text: format!("Its keys cannot be used. {}", store.fault()?),
        })
    }

    fn of_waiting_cluster(cluster: &Cluster) -> Option<Self> {
        let reasons = Vec::from_iter(cluster.advice().iter().map(|it| it.reason));
        (!reasons.is_empty()).then(|| Self {
            is_urgent: true,
            label: "Waits for you",
            name: cluster.title().into(),
            path: format!("clusters/{}", cluster.cluster_id),
            text: reasons.join(". ") + ".",
        })
    }

    fn of_cluster(cluster: &Cluster) -> Option<Self> {
        let is_urgent = cluster.state.is("DEGRADED");
        let message = advice::words(cluster.state_message.as_deref().unwrap_or_default());
        (is_urgent || cluster.hsms.iter().any(|it| it.state.is("DEGRADED"))).then(|| Self {
            is_urgent,
            label: "Cluster degraded",
            name: cluster.title().into(),
            path: format!("clusters/{}", cluster.cluster_id),
            text: format!(
                "{} of {} HSMs are active. {message}",
                cluster.active_hsms(),
                cluster.hsms.len()
            ),
        })
    }

    fn of_role(role: &Identity) -> Option<Self> {
        let text = role.warnings().into_iter().next()?;
        let path = format!("roles?{}", fields::encode([("q", role.name.as_str())]));
        Some(Self { is_urgent: false, label: "Trust policy", name: role.name.clone(), path, text })
    }
}

#[derive(Template)]
#[template(path = "home.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    /// The path, title and resource count of each section that the principal may list.
    sections: Vec<(&'static str, &'static str, usize)>,
    /// The titles of the sections that the principal may not list.
    denied: Vec<&'static str>,
    failures: Vec<(&'static str, Error)>,
    items: Vec<Item>,
    /// For each list of due keys that is cut short: its filter, and what its keys have in common.
    more_keys: Vec<(&'static str, &'static str)>,
    /// The reason of the first denial, if a Deny statement caused it. No further policy would help.
    explicit_denial: Option<String>,
    /// The URL that examines the policies of further keys, if some are left.
    more_policies: Option<String>,
}

impl Page<'_> {
    fn is_revoked(&self) -> bool {
        self.explicit_denial.as_ref().is_some_and(|it| it.contains(REVOCATION_POLICY))
    }

    fn may_list_keys(&self) -> bool {
        self.sections.iter().any(|(path, ..)| *path == "keys")
    }

    /// Records the result of listing a section as a count, a denial or a failure. Returns the
    /// listing if it succeeded.
    fn add<T>(
        &mut self,
        path: &'static str,
        title: &'static str,
        read: Result<T>,
        size: fn(&T) -> usize,
    ) -> Option<T> {
        match &read {
            Ok(content) => self.sections.push((path, title, size(content))),
            Err(error) if is_denial(error) => {
                self.denied.push(title);
                if error.message.contains("with an explicit deny") {
                    self.explicit_denial.get_or_insert_with(|| error.message.clone());
                }
            }
            Err(error) => self.failures.push((title, error.clone())),
        }
        read.ok()
    }
}

pub(super) async fn show(cx: &Context<'_>) -> Result<Content> {
    let (sections, denied, failures, items, more_keys) = Default::default();
    let mut page = Page {
        cx,
        sections,
        denied,
        failures,
        items,
        more_keys,
        explicit_denial: None,
        more_policies: None,
    };

    let keys = cx.call::<Deadlines>(KMS, "ListKeyDeadlines", json!({})).await;
    if let Some(Deadlines { deletions, expiries, .. }) =
        page.add("keys", "Keys", keys, |it| it.total_keys)
    {
        page.items.extend(deletions.keys.iter().map(Item::of_deletion));
        page.items.extend(expiries.keys.iter().map(Item::of_expiry));
        page.more_keys.extend(
            deletions.truncated.then_some(("PendingDeletion", "that are pending deletion")),
        );
        page.more_keys
            .extend(expiries.truncated.then_some(("Expiring", "whose material expires")));

        for row @ [state, _, name, _] in STATES_WITHOUT_DATE {
            match cx.call::<Value>(KMS, "SearchKeys", json!({ "Query": "", "State": state })).await
            {
                Ok(found) => page.items.extend(found["Keys"].get(0).map(|_| Item::of_state(row))),
                Err(error) if is_denial(&error) => {}
                Err(error) => page.failures.push((name, error)),
            }
        }

        let input = json!({ "Marker": cx.marker() });
        match cx.call::<ExposedKeys>(KMS, "ListExposedKeys", input).await {
            Ok(exposed) => {
                page.items.extend(exposed.keys.iter().map(Item::of_exposure));
                page.more_policies = cx.pager(exposed.next_marker.as_deref()).next;
            }
            Err(error) => page.failures.push(("Key policies", error)),
        }
    }

    let stores = key_stores::describe(cx).await.map(|it| it.custom_key_stores);
    let stores = page.add("key-stores", "Custom key stores", stores, Vec::len);
    page.items.extend(stores.iter().flatten().filter_map(Item::of_store));

    let clusters =
        page.add("clusters", "Clusters", clusters::in_states(cx, &EXISTING).await, Vec::len);
    page.items.extend(clusters.iter().flatten().filter_map(Item::of_cluster));
    page.items.extend(clusters.iter().flatten().filter_map(Item::of_waiting_cluster));

    page.add("users", "Users", identities::all(cx, "ListUsers").await, Vec::len);
    let roles = page.add("roles", "Roles", identities::all(cx, "ListRoles").await, Vec::len);
    page.items.extend(roles.iter().flatten().filter_map(Item::of_role));

    page.items.sort_by_key(|it| !it.is_urgent);
    Content::new("Home", &page)
}
