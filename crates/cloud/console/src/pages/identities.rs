//! The lists of IAM users and roles.

use std::collections::BTreeSet;

use askama::Template;
use casemate_aws_wire::Result;
use casemate_iam::policy::PolicyKind;
use serde::Deserialize;
use serde_json::{Value, json};

use super::content::Content;
use super::documents;
use super::members::{items, texts};
use crate::action::{Action, Stake};
use crate::context::{Context, IAM, Pager};
use crate::fields;
use crate::format::Time;

const PAGE_ROWS: usize = 50;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    #[serde(alias = "Users", alias = "Roles")]
    identities: Vec<Identity>,
    marker: Option<String>,
}

/// A user or a role.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Identity {
    #[serde(alias = "UserName", alias = "RoleName")]
    pub(super) name: String,
    pub(super) arn: String,
    #[serde(alias = "UserId", alias = "RoleId")]
    id: String,
    pub(super) create_date: Time,
    pub(super) description: Option<String>,
    permissions_boundary: Option<Boundary>,
    /// A role's trust policy, URL-encoded.
    assume_role_policy_document: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Boundary {
    permissions_boundary_arn: String,
}

impl Identity {
    /// The address of the events that name the user or role. Those of a user's role sessions have
    /// only its unique id.
    pub(super) fn events_url(&self, cx: &Context<'_>) -> String {
        let query = [("kind", "all"), ("principal", &self.arn), ("principal", &self.id)];
        format!("{}/events?{}", cx.base, fields::encode(query))
    }

    /// The ARN of the permissions boundary.
    pub(super) fn boundary(&self) -> Option<&str> {
        self.permissions_boundary.as_ref().map(|it| it.permissions_boundary_arn.as_str())
    }

    pub(super) fn trust_policy(&self) -> Value {
        documents::decode(self.assume_role_policy_document.as_deref().unwrap_or_default())
    }

    /// Lists the principals that the trust policy's Allow statements name, separated by commas.
    fn trusted(&self) -> String {
        let policy = self.trust_policy();
        let allows = items(&policy["Statement"]).iter().filter(|it| it["Effect"] == "Allow");
        let named = allows
            .map(|it| &it["Principal"])
            .flat_map(|it| [it, &it["AWS"], &it["Federated"], &it["Service"]]);
        let short =
            |name: &str| name.split_once(":oidc-provider/").map_or(name, |it| it.1).to_owned();
        Vec::from_iter(BTreeSet::from_iter(named.flat_map(texts).map(short))).join(", ")
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        documents::warnings(&self.trust_policy(), PolicyKind::Trust, &[], None)
    }
}

/// Collects all pages of `ListUsers` or `ListRoles`. An account has at most 1,000 of each.
pub(super) async fn all(cx: &Context<'_>, operation: &str) -> Result<Vec<Identity>> {
    let (mut identities, mut marker) = (Vec::new(), None);
    loop {
        let page: Listed =
            cx.call(IAM, operation, json!({ "MaxItems": "1000", "Marker": marker })).await?;
        identities.extend(page.identities);
        marker = page.marker;
        if marker.is_none() {
            return Ok(identities);
        }
    }
}

/// Returns one page of the users or roles whose name contains the query parameter `q`.
async fn search(cx: &Context<'_>, operation: &str) -> Result<(Vec<Identity>, Pager)> {
    let [text, after] = ["q", "after"].map(|name| cx.query.text(name).to_lowercase());
    let mut found = all(cx, operation).await?;
    found.retain(|identity| {
        let name = identity.name.to_lowercase();
        name > after && name.contains(&text)
    });

    let last = found.get(PAGE_ROWS - 1).filter(|_| found.len() > PAGE_ROWS);
    let pager = cx.pager(last.map(|it| it.name.as_str()));
    found.truncate(PAGE_ROWS);
    Ok((found, pager))
}

#[derive(Template)]
#[template(path = "users.html")]
struct Users<'a> {
    cx: &'a Context<'a>,
    users: Vec<Identity>,
    pager: Pager,
}

#[derive(Template)]
#[template(path = "roles.html")]
struct Roles<'a> {
    cx: &'a Context<'a>,
    roles: Vec<Identity>,
    pager: Pager,
}

pub(super) async fn users(cx: &Context<'_>) -> Result<Content> {
    let (users, pager) = search(cx, "ListUsers").await?;
    Content::new("Users", &Users { cx, users, pager })
}

pub(super) async fn roles(cx: &Context<'_>) -> Result<Content> {
    let (roles, pager) = search(cx, "ListRoles").await?;
    Content::new("Roles", &Roles { cx, roles, pager })
}

pub(super) fn creation(name: &str) -> Action {
    let page = format!("users/details?{}", fields::encode([("name", name)]));
    Action::new(IAM, "CreateUser", json!({ "UserName": name })).open(&page)
}

/// Returns the action that deletes a user or a role. `kind` is `User` or `Role`.
pub(super) fn deletion(kind: &'static str, name: &str) -> Action {
    let (operation, verb, section) = match kind {
        "User" => ("DeleteUser", "Delete user", "users"),
        _ => ("DeleteRole", "Delete role", "roles"),
    };
    let sessions = match kind {
        "User" => "Its sessions end, including those that it has in roles.",
        _ => {
            "Its sessions end, but sessions of other roles that they have assumed stay valid \
             until you revoke them on those roles' pages."
        }
    };
    let consequence = format!(
        "{sessions} Its inline policies are deleted. Key policies and grants that name it stop \
         applying, also to a new one of the same name."
    );

    let action = Action::new(IAM, operation, json!({ format!("{kind}Name"): name }));
    let stake = Stake::Principal(kind, name.into());
    action.confirm(verb, name, &consequence).by_typing().risking(stake).open(section)
}
