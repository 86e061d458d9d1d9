//! The table of all principals who can use or administer a key, as `ListKeyAccess` returns them. It
//! is part of the key's Access tab.

use casemate_aws_wire::Result;
use serde::Deserialize;
use serde_json::json;

use crate::context::{Context, KMS};
use crate::{fields, format};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Audience {
    pub(super) principals: Vec<Principal>,
    pub(super) next_marker: Option<String>,
    /// The total number of actions that use the key.
    uses: usize,
    /// The total number of actions that administer the key.
    changes: usize,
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
    /// Whether the principal's own policies were left out, so that its actual access may differ.
    pub(super) is_unread: bool,
    actions: Vec<Permitted>,
    pub(super) reasons: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Permitted {
    action: String,
    is_use: bool,
    is_conditional: bool,
}

/// One badge in the table: the actions of a column that a principal is allowed, either always or
/// only under conditions.
pub(super) struct Ability {
    pub(super) is_conditional: bool,
    pub(super) actions: String,
    /// Whether `actions` lists every action of the column.
    pub(super) is_complete: bool,
}

impl Audience {
    pub(super) async fn read(cx: &Context<'_>, id: &str) -> Result<Self> {
        cx.call(KMS, "ListKeyAccess", json!({ "KeyId": id, "Marker": cx.marker() })).await
    }

    /// Returns the columns "Use" and "Administer", each with the badges of `principal`.
    pub(super) fn abilities(&self, principal: &Principal) -> [(&'static str, Vec<Ability>); 2] {
        [("Use", true, self.uses), ("Administer", false, self.changes)].map(
            |(label, is_use, all)| {
                let abilities = [false, true].into_iter().filter_map(|is_conditional| {
                    let actions = principal.actions.iter();
                    let actions = actions
                        .filter(|it| (it.is_use, it.is_conditional) == (is_use, is_conditional));
                    let names = Vec::from_iter(actions.map(|it| it.action.as_str()));
                    let (actions, is_complete) = (names.join(", "), names.len() == all);
                    (!names.is_empty()).then_some(Ability { is_conditional, actions, is_complete })
                });
                (label, abilities.collect())
            },
        )
    }
}

impl Principal {
    pub(super) fn title(&self) -> String {
        let name = format::principal(&self.name);
        match self.kind.as_str() {
            "Federated" => format!("Federated users of {name}"),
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
