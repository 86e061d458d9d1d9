//! The table of all principals who can use or administer a key, as `ListKeyAccess` returns them. It
//! is part of the key's Access tab.

use std::collections::BTreeSet;

use casemate_aws_wire::{Arn, Error, Result};
use serde::Deserialize;
use serde_json::json;

use crate::context::{Context, KMS};
use crate::response::Response;
use crate::{csv, fields, format};

/// The values of the query parameter `only`, with their labels.
pub(super) const FILTERS: [(&str, &str); 5] = [
    ("", "Any access"),
    ("use", "Can use"),
    ("administer", "Can administer"),
    ("outside", "Other accounts"),
    ("conditional", "Conditional"),
];
/// The most pages of `ListKeyAccess` in one download.
const DOWNLOAD_PAGES: usize = 50;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Audience {
    pub(super) principals: Vec<Principal>,
    pub(super) next_marker: Option<String>,
    /// All actions that use the key.
    uses: Vec<String>,
    /// All actions that administer the key.
    changes: Vec<String>,
    /// Whether the caller may not read the policies of every user and role.
    pub(super) hides_identities: bool,
    /// Whether grants are left out, because the caller may not list them.
    pub(super) hides_grants: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Principal {
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) is_outsider: bool,
    /// Whether the principal's own policies were left out, so that its actual access may differ.
    pub(super) is_unread: bool,
    abilities: Vec<Ability>,
    pub(super) reasons: Vec<String>,
    /// The number of its grants, of which `reasons` may name only some.
    pub(super) grants: usize,
}

/// One badge in the table: the actions of a column that are allowed under the same conditions.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Ability {
    is_use: bool,
    pub(super) actions: Vec<String>,
    /// Empty if every request is allowed.
    pub(super) conditions: Vec<String>,
}

impl Ability {
    const fn column(&self) -> &'static str {
        if self.is_use { "Use" } else { "Administer" }
    }

    pub(super) const fn badge(&self) -> &'static str {
        if self.conditions.is_empty() { "Allowed" } else { "Conditional" }
    }
}

/// Names `actions`, or those of `all` that they lack if that is much shorter.
fn summary(actions: &[String], all: &[String]) -> String {
    let missing = Vec::from_iter(all.iter().filter(|it| !actions.contains(it)).cloned());
    match missing.len() {
        0 => "All operations".into(),
        count if 2 * count < actions.len() => format!("All except {}", missing.join(", ")),
        _ => actions.join(", "),
    }
}

impl Audience {
    /// Reads the page after `marker`, with the filters of the request's query.
    pub(super) async fn read(cx: &Context<'_>, id: &str, marker: Option<&str>) -> Result<Self> {
        let input = json!({
            "KeyId": id,
            "Marker": marker,
            "Query": cx.query.optional("q"),
            "Only": cx.query.optional("only"),
        });
        cx.call(KMS, "ListKeyAccess", input).await
    }

    pub(super) fn summary(&self, ability: &Ability) -> String {
        summary(&ability.actions, if ability.is_use { &self.uses } else { &self.changes })
    }
}

/// Returns all pages of the list as a CSV file, with one line for each badge. The download fails
/// rather than leave out a page.
pub(super) async fn download(cx: &Context<'_>, id: &str) -> Result<Response> {
    let titles =
        ["Principal", "Kind", "Access", "Status", "Operations", "Conditions", "Decided by"];
    let mut table = csv::Table::new(titles);
    let mut gaps = BTreeSet::new();
    let mut marker = None;

    for _ in 0..DOWNLOAD_PAGES {
        let page = Audience::read(cx, id, marker.as_deref()).await?;
        for principal in &page.principals {
            principal.write(&mut table);
        }
        gaps.extend(page.hides_identities.then_some("iam:GetAccountAuthorizationDetails"));
        gaps.extend(page.hides_grants.then_some("kms:ListGrants"));

        marker = page.next_marker;
        if marker.is_none() {
            for permission in gaps {
                let note = format!("This list is incomplete without the permission {permission}");
                table.push([&note, "Note", "", "", "", "", ""]);
            }
            return Ok(table.download(&format!("{id}-access.csv")));
        }
    }
    Err(Error::validation("The list is too long for one download. Filter it first."))
}

impl Principal {
    /// Returns the columns "Use" and "Administer", each with its badges.
    pub(super) fn columns(&self) -> [(&'static str, Vec<&Ability>); 2] {
        let badges = |column| self.abilities.iter().filter(|it| it.column() == column).collect();
        ["Use", "Administer"].map(|column| (column, badges(column)))
    }

    fn write(&self, table: &mut csv::Table<7>) {
        let total = (self.grants > 1).then(|| format!("{} grants in all", self.grants));
        let reasons = Vec::from_iter(self.reasons.iter().cloned().chain(total)).join("\n");

        for ability in &self.abilities {
            table.push([
                &self.name,
                &self.kind,
                ability.column(),
                ability.badge(),
                &ability.actions.join(" "),
                &ability.conditions.join("\n"),
                &reasons,
            ]);
        }
    }

    pub(super) fn title(&self) -> String {
        let name = format::principal(&self.name);
        match self.kind.as_str() {
            "Federated" => format!("Federated users of {name}"),
            "Foreign" => {
                format!("{name} of account {}", Arn::parse(&self.name).map_or("", |it| it.account))
            }
            "Session" => format::distinct_principal(&self.name).into(),
            "Account" => format!("Account {name}"),
            "Public" => "Any other account".into(),
            _ => name.into(),
        }
    }

    pub(super) fn description(&self) -> &'static str {
        match self.kind.as_str() {
            "Root" => "Root user",
            "User" => "User",
            "Role" => "Role, and everybody who may assume it",
            "Session" => "Everybody who can get a session of this name",
            "Federated" => "Beyond the user's own access",
            "Service" => "The access keys that are registered for this service",
            "Foreign" if self.name.contains(":user/") => "Only this user",
            "Foreign" if self.name.contains(":role/") => "Only this role",
            "Foreign" => "Only sessions of this name",
            _ => "Whomever its own policies allow",
        }
    }

    /// The path of the user's or role's page, relative to the region. Other principals, and those
    /// whose policies were left out, get no link.
    pub(super) fn path(&self) -> Option<String> {
        let section = match self.kind.as_str() {
            "User" => "users",
            "Role" => "roles",
            _ => return None,
        };
        let query = fields::encode([("name", self.name.rsplit('/').next()?)]);
        (!self.is_unread).then(|| format!("{section}/details?{query}"))
    }
}

#[cfg(test)]
mod tests {
    use super::summary;

    #[test]
    fn a_summary_names_the_shorter_part() {
        let all = ["A", "B", "C", "D"].map(String::from);

        assert_eq!(summary(&all, &all), "All operations");
        assert_eq!(summary(&all[..3], &all), "All except D");
        assert_eq!(summary(&all[..2], &all), "A, B");
    }
}
