//! The list of aliases.

use askama::Template;
use casemate_aws_wire::Result;
use serde::Deserialize;
use serde_json::json;

use super::content::Content;
use crate::action::{Action, unknown_action};
use crate::context::{Context, KMS, Pager};
use crate::format::Time;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Aliases {
    pub(super) aliases: Vec<Alias>,
    next_marker: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Alias {
    pub(super) alias_name: String,
    target_key_id: String,
    last_updated_date: Time,
}

#[derive(Template)]
#[template(path = "aliases.html")]
struct List<'a> {
    cx: &'a Context<'a>,
    aliases: Vec<Alias>,
    pager: Pager,
}

/// Every alias of a key.
pub(super) async fn of_key(cx: &Context<'_>, id: &str) -> Result<Aliases> {
    let mut all = Aliases { aliases: Vec::new(), next_marker: None };
    loop {
        let input = json!({ "KeyId": id, "Limit": 100, "Marker": all.next_marker });
        let page: Aliases = cx.call(KMS, "ListAliases", input).await?;
        all.aliases.extend(page.aliases);
        all.next_marker = page.next_marker;
        if all.next_marker.is_none() {
            return Ok(all);
        }
    }
}

/// Adds the `alias/` prefix to a name, unless the user has already typed it.
pub(super) fn full_name(name: &str) -> String {
    format!("alias/{}", name.strip_prefix("alias/").unwrap_or(name))
}

pub(super) async fn list(cx: &Context<'_>) -> Result<Content> {
    let input = json!({ "Limit": 25, "Marker": cx.marker() });
    let Aliases { aliases, next_marker } = cx.call(KMS, "ListAliases", input).await?;
    Content::new("Aliases", &List { cx, aliases, pager: cx.pager(next_marker.as_deref()) })
}

pub(super) fn action(cx: &Context<'_>) -> Result<Action> {
    if cx.form.text("action") != "delete-alias" {
        return Err(unknown_action());
    }
    let name = cx.form.text("alias");
    let consequence = "Requests that name the key by this alias will fail. The key itself is kept.";
    let action = Action::new(KMS, "DeleteAlias", json!({ "AliasName": name }));
    Ok(action.confirm("Delete alias", name, consequence))
}
