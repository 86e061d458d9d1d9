//! The list of aliases.

use askama::Template;
use casemate_aws_wire::Result;
use serde::Deserialize;
use serde_json::json;

use super::content::Content;
use super::key_metadata::Key;
use super::keys;
use crate::action::{Action, unknown_action};
use crate::context::{Context, KMS, Pager};
use crate::format::{self, Time};
use crate::response::is_denial;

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

/// Names a key by its first alias and its id.
pub(super) async fn key_name(cx: &Context<'_>, id: &str) -> String {
    let aliases = of_key(cx, id).await.map(|it| it.aliases).unwrap_or_default();
    format::named(aliases.first().map(|it| it.alias_name.as_str()), id)
}

/// Names the key that loses the alias `lost`, by another alias or else by its description.
async fn loser(cx: &Context<'_>, id: &str, lost: &str) -> String {
    let aliases = of_key(cx, id).await.map(|it| it.aliases).unwrap_or_default();
    let name = match aliases.into_iter().find(|it| it.alias_name != lost) {
        Some(other) => other.alias_name,
        None => Key::describe(cx, id).await.map(|it| it.description).unwrap_or_default(),
    };
    format::named(Some(&*format!("{name:.80}")).filter(|it| !it.is_empty()), id)
}

/// Returns the action that deletes an alias, which the page showed as one of the key `id`.
pub(super) async fn action(cx: &Context<'_>, id: &str) -> Result<Action> {
    if cx.form.text("action") != "delete-alias" {
        return Err(unknown_action());
    }

    let name = cx.form.text("alias");
    let consequence = format!(
        "The key {} loses this alias, and requests that use the alias will fail. The key itself is \
         kept.",
        loser(cx, id, name).await
    );
    let action = Action::new(KMS, "DeleteAlias", json!({ "AliasName": name }));
    Ok(action.replacing(id.into()).confirm("Delete alias", name, &consequence))
}

/// Returns the action that points the alias `name` to the key `id`.
pub(super) async fn moving(cx: &Context<'_>, name: &str, id: &str) -> Result<Action> {
    let action = Action::new(KMS, "UpdateAlias", json!({ "AliasName": name, "TargetKeyId": id }));
    let gain = format!("Applications that name it will use the key {}.", key_name(cx, id).await);

    // The answer names the key that the question has named.
    let former = match cx.form.optional("key") {
        Some(shown) => Ok(shown.into()),
        None => keys::named_by(cx, name).await,
    };
    match former {
        Ok(key) => {
            let former = format::principal(&key);
            let loss = format!("The key {} loses this alias.", loser(cx, former, name).await);
            let action = action.confirm("Move alias", name, &format!("{loss} {gain}"));
            Ok(action.replacing(former.into()).carrying("key", former.into()))
        }
        Err(error) if is_denial(&error) => {
            let loss = "A key that you may not describe loses this alias.";
            Ok(action.confirm("Move alias", name, &format!("{loss} {gain}")))
        }
        Err(error) => Err(error),
    }
}
