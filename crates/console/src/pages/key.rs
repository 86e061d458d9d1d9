//! One KMS key: the heading that its tabs share, and the overview.

use askama::Template;
use casemate_aws_wire::Result;
use serde_json::json;

use super::aliases::{self, Aliases};
use super::content::Content;
use super::key_metadata::{Described, Key};
use super::{grants, policy, rotation};
use crate::action::{Action, unknown_action};
use crate::context::{Context, KMS};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tab {
    Overview,
    Policy,
    Grants,
    Rotation,
}

const TABS: [(Tab, &str, &str); 4] = [
    (Tab::Overview, "", "Overview"),
    (Tab::Policy, "/policy", "Policy"),
    (Tab::Grants, "/grants", "Grants"),
    (Tab::Rotation, "/rotation", "Rotation"),
];

#[derive(Template)]
#[template(path = "key.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    key: &'a Key,
    title: &'a str,
    /// Whether it is the current one, its path and its title.
    tabs: [(bool, &'a str, &'a str); 4],
    tab: &'a Content,
}

#[derive(Template)]
#[template(path = "key_overview.html")]
struct Overview<'a> {
    cx: &'a Context<'a>,
    key: &'a Key,
    aliases: &'a Result<Aliases>,
}

pub(super) async fn show(cx: &Context<'_>, id: &str, current: Tab) -> Result<Content> {
    let Described { key_metadata: key } =
        &cx.call(KMS, "DescribeKey", json!({ "KeyId": id })).await?;
    let input = json!({ "KeyId": id, "Limit": 100 });
    let aliases: &Result<Aliases> = &cx.call(KMS, "ListAliases", input).await;
    let tab = match current {
        Tab::Overview => Content::new("Overview", &Overview { cx, key, aliases }),
        Tab::Policy => policy::show(cx, key).await,
        Tab::Grants => grants::show(cx, key).await,
        Tab::Rotation => rotation::show(cx, key).await,
    };
    let tab = &tab.or_else(|error| Content::failure(&error))?;
    let first = aliases.as_ref().ok().and_then(|it| it.aliases.first());
    let title = first.map_or(id, |alias| &alias.alias_name);
    let tabs = TABS.map(|(tab, path, title)| (tab == current, path, title));
    let page =
        Content::new(&format!("{} · {title}", tab.title), &Page { cx, key, title, tabs, tab })?;
    Ok(Content { status: tab.status, ..page })
}

pub(super) fn action(cx: &Context<'_>, id: &str) -> Result<Action> {
    let form = cx.form;
    let call = |operation| Action::new(KMS, operation, json!({ "KeyId": id }));
    let name = aliases::full_name(form.text("alias"));
    let point =
        |operation| Action::new(KMS, operation, json!({ "AliasName": name, "TargetKeyId": id }));
    Ok(match form.text("action") {
        "describe" => {
            let input = json!({ "KeyId": id, "Description": form.lines("description") });
            Action::new(KMS, "UpdateKeyDescription", input)
        }
        "add-alias" => point("CreateAlias"),
        "move-alias" => point("UpdateAlias").confirm(
            "Move alias",
            &name,
            &format!("Applications that name this alias will use the key {id} from now on."),
        ),
        "delete-alias" => return aliases::action(cx),
        "enable" => call("EnableKey"),
        "disable" => call("DisableKey").confirm(
            "Disable key",
            id,
            "Every cryptographic operation with this key fails until you enable it again.",
        ),
        "delete" => {
            let days = form.days()?;
            let input = json!({ "KeyId": id, "PendingWindowInDays": days });
            let consequence = format!(
                "The key stops working now and is destroyed after {days} days. From then on, \
                 nothing that it encrypted can be decrypted. Until then you can cancel the deletion."
            );
            let action = Action::new(KMS, "ScheduleKeyDeletion", input);
            action.confirm("Schedule key deletion", id, &consequence).by_typing()
        }
        "undelete" => call("CancelKeyDeletion"),
        _ => return Err(unknown_action()),
    })
}
