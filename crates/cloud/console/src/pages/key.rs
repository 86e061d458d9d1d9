//! The page of one KMS key: the heading that all of its tabs share, and the Overview tab.

use std::fmt::Display;

use askama::Template;
use casemate_aws_wire::{Blob, Result};
use serde::Deserialize;
use serde_json::{Value, json};

use super::aliases::{self, Aliases};
use super::content::Content;
use super::key_metadata::Key;
use super::usage::Usage;
use super::{access, grants, import, other_regions, policy, rotation, trial};
use crate::action::{Action, Stake, unknown_action};
use crate::context::{Context, KMS};
use crate::format;
use crate::response::{self, Response};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tab {
    Overview,
    Access,
    Policy,
    Grants,
    Rotation,
    Import,
    Trial,
}

const TABS: [(Tab, &str, &str); 7] = [
    (Tab::Overview, "", "Overview"),
    (Tab::Access, "/access", "Access"),
    (Tab::Policy, "/policy", "Policy"),
    (Tab::Grants, "/grants", "Grants"),
    (Tab::Rotation, "/rotation", "Rotation"),
    (Tab::Import, "/import", "Import"),
    (Tab::Trial, "/try", "Try"),
];

impl Tab {
    pub(super) fn parse(segment: &str) -> Option<Self> {
        TABS.iter().find(|(_, path, _)| path.strip_prefix('/') == Some(segment)).map(|row| row.0)
    }

    fn exists_for(self, key: &Key) -> bool {
        match self {
            Self::Overview | Self::Access | Self::Policy | Self::Grants | Self::Rotation => true,
            Self::Import => key.is_imported(),
            Self::Trial => key.is_own() && trial::supports(key),
        }
    }
}

#[derive(Template)]
#[template(path = "key.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    key: &'a Key,
    title: &'a str,
    /// For each tab: whether it is selected, its path and its title.
    tabs: Vec<(bool, &'a str, &'a str)>,
    tab: &'a Content,
    /// Whether a key that is being deleted still works in another region.
    elsewhere: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tags {
    tags: Vec<Tag>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tag {
    tag_key: String,
    tag_value: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PublicKey {
    public_key: Blob,
}

#[derive(Template)]
#[template(path = "key_overview.html")]
struct Overview<'a> {
    cx: &'a Context<'a>,
    key: &'a Key,
    aliases: &'a Result<Aliases>,
    tags: Result<Tags>,
    usage: Usage,
    /// A digest of the description from which the user started.
    base: &'a str,
}

pub(super) async fn show(
    cx: &Context<'_>,
    id: &str,
    current: Tab,
    reply: &Value,
) -> Result<Content> {
    let key = &Key::describe(cx, id).await?;
    let aliases = &aliases::of_key(cx, id).await;

    let tab = match current {
        _ if !current.exists_for(key) => Err(response::not_found()),
        Tab::Overview => {
            let tags = cx.call(KMS, "ListResourceTags", json!({ "KeyId": id })).await;
            let usage = Usage::read(cx, id, cx.query.text("period")).await;
            let stored = policy::digest(&key.description);
            let base = cx.typed("base", &stored);
            Content::new("Overview", &Overview { cx, key, aliases, tags, usage, base })
        }
        Tab::Access => access::show(cx, key).await,
        Tab::Policy => policy::show(cx, key, reply).await,
        Tab::Grants => grants::show(cx, key).await,
        Tab::Rotation => rotation::show(cx, key).await,
        Tab::Import => import::show(cx, key).await,
        Tab::Trial => trial::show(cx, key, reply),
    };
    let tab = &tab.or_else(|error| Content::failure(&error))?;

    let first = aliases.as_ref().ok().and_then(|it| it.aliases.first());
    let title = first.map_or(id, |alias| &alias.alias_name);
    let tabs = TABS.into_iter().filter(|(tab, ..)| tab.exists_for(key));
    let tabs = tabs.map(|(tab, path, title)| (tab == current, path, title)).collect();

    let elsewhere = if key.is_deleting() { other_regions::describe(cx, key).await } else { None };
    let page = Page { cx, key, title, tabs, tab, elsewhere: elsewhere.unwrap_or_default() };
    let page = Content::new(&format!("{} · {title}", tab.title), &page)?;
    Ok(Content { status: tab.status, ..page })
}

pub(super) async fn public_key(cx: &Context<'_>, id: &str) -> Result<Response> {
    let PublicKey { public_key } = cx.call(KMS, "GetPublicKey", json!({ "KeyId": id })).await?;
    let pem = format::public_key_pem(&public_key);
    Ok(response::download(&format!("{id}.pem"), "application/x-pem-file", pem))
}

/// Explains what scheduling the key's deletion will do.
async fn effect_of_deletion(cx: &Context<'_>, id: &str, days: impl Display) -> String {
    let effect = match Key::describe(cx, id).await {
        Err(_) => format!(
            "The key stops working in this region now. Unless it is also in other regions, it is \
             destroyed after {days} days, and nothing that it encrypted can be decrypted."
        ),
        Ok(key) => match other_regions::describe(cx, &key).await {
            Some(elsewhere) if key.is_primary() => format!(
                "It stops working in this region now. {elsewhere} Its waiting period of {days} days \
                 begins only when its last replica is deleted."
            ),
            Some(elsewhere) => {
                format!(
                    "This replica stops working now and is deleted after {days} days. {elsewhere}"
                )
            }
            None => format!(
                "The key stops working now and is destroyed after {days} days. From then on, nothing \
                 that it encrypted can be decrypted."
            ),
        },
    };
    effect + " You can cancel the deletion until the waiting period ends."
}

async fn effect_of_disabling(cx: &Context<'_>, id: &str) -> String {
    let effect = "Every cryptographic operation with this key fails until you enable it again.";
    let Ok(key) = Key::describe(cx, id).await else { return effect.into() };
    match other_regions::describe(cx, &key).await {
        Some(elsewhere) => format!("{effect} {elsewhere}"),
        None => effect.into(),
    }
}

/// Saves the description, and asks first if someone else has changed it since the form was shown.
async fn describing(cx: &Context<'_>, id: &str) -> Action {
    let input = json!({ "KeyId": id, "Description": cx.form.lines("description") });
    let action = Action::new(KMS, "UpdateKeyDescription", input);
    let Ok(key) = Key::describe(cx, id).await else { return action };
    if cx.form.optional("base").is_none_or(|base| base == policy::digest(&key.description)) {
        return action;
    }

    let consequence = format!("Someone has meanwhile changed it to: {}", key.description);
    action.confirm("Replace description", &aliases::key_name(cx, id).await, &consequence)
}

/// Sets a tag, and asks first if that replaces its value.
async fn tagging(cx: &Context<'_>, id: &str) -> Action {
    let (name, value) = (cx.form.text("tag_key"), cx.form.text("tag_value"));
    let tags = json!([{ "TagKey": name, "TagValue": value }]);
    let action = Action::new(KMS, "TagResource", json!({ "KeyId": id, "Tags": tags }));

    let stored = cx.call::<Tags>(KMS, "ListResourceTags", json!({ "KeyId": id })).await;
    let mut stored = stored.into_iter().flat_map(|it| it.tags);
    let Some(old) = stored.find(|it| it.tag_key == name && it.tag_value != value) else {
        return action;
    };

    let consequence = format!(
        "Its value changes from \"{}\" to \"{value}\". Policies that allow or deny access by the \
         former value no longer apply to the key {}.",
        old.tag_value,
        aliases::key_name(cx, id).await
    );
    action.confirm("Change tag", name, &consequence)
}

pub(super) async fn action(cx: &Context<'_>, id: &str) -> Result<Action> {
    let form = cx.form;
    let call = |operation| Action::new(KMS, operation, json!({ "KeyId": id }));
    let name = aliases::full_name(form.text("alias"));
    let stake = Stake::Key(id.into());

    Ok(match form.text("action") {
        "describe" => describing(cx, id).await,
        "add-alias" => {
            Action::new(KMS, "CreateAlias", json!({ "AliasName": name, "TargetKeyId": id }))
        }
        "move-alias" => return aliases::moving(cx, &name, id).await,
        "delete-alias" => return aliases::action(cx, id).await,
        "tag" => tagging(cx, id).await,
        "untag" => {
            let input = json!({ "KeyId": id, "TagKeys": [form.verbatim("tag")] });
            let consequence = format!(
                "Policies that allow or deny access by this tag no longer apply to the key {}.",
                aliases::key_name(cx, id).await
            );
            Action::new(KMS, "UntagResource", input).confirm(
                "Remove tag",
                form.text("tag"),
                &consequence,
            )
        }
        "enable" => call("EnableKey"),
        "disable" => {
            let consequence = effect_of_disabling(cx, id).await;
            let subject = aliases::key_name(cx, id).await;
            call("DisableKey").confirm("Disable key", &subject, &consequence).risking(stake)
        }
        "delete" => {
            let days = form.days()?;
            let input = json!({ "KeyId": id, "PendingWindowInDays": days });
            let consequence = effect_of_deletion(cx, id, days).await;
            let action = Action::new(KMS, "ScheduleKeyDeletion", input);
            let subject = aliases::key_name(cx, id).await;
            action
                .confirm("Schedule key deletion", &subject, &consequence)
                .by_typing()
                .risking(stake)
        }
        "undelete" => call("CancelKeyDeletion"),
        _ => return Err(unknown_action()),
    })
}
