//! A key's Access tab, which shows who has access and lets the user choose the key's users and
//! administrators.
//!
//! Each of these two groups is one statement of the key policy. The statements have the same `Sid`
//! as in AWS's console, so a policy that was copied from AWS can be edited here.

use askama::Template;
use casemate_aws_wire::{Error, Result};
use serde_json::{Value, json};

use super::audience::{Audience, FILTERS};
use super::content::Content;
use super::identities::{self, Identity};
use super::key_metadata::Key;
use super::members::{self, Document, is_named, is_unique_id};
use super::{aliases, policy};
use crate::action::{Action, unknown_action};
use crate::context::{Context, KMS, Pager};
use crate::fields;

const ADMINISTRATION: &str = "CancelKeyDeletion Create* Delete* Describe* Disable* Enable* Get* \
    ImportKeyMaterial List* Put* Revoke* RotateKeyOnDemand ScheduleKeyDeletion TagResource \
    UntagResource Update*";

/// The key's users or its administrators.
struct Group {
    /// The group's name in a form's `action` field, as in `add-user`.
    name: &'static str,
    sid: &'static str,
    title: &'static str,
    /// Returns the actions that a newly created statement allows, without the `kms:` prefix.
    actions: fn(&Key) -> Vec<&'static str>,
}

static GROUPS: [Group; 2] = [
    Group {
        name: "user",
        sid: "Allow use of the key",
        title: "Key users",
        actions: |key| key.operations().chain(["DescribeKey"]).collect(),
    },
    Group {
        name: "administrator",
        sid: "Allow access for Key Administrators",
        title: "Key administrators",
        actions: |_| ADMINISTRATION.split(' ').collect(),
    },
];

#[derive(Template)]
#[template(path = "key_access.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    key: &'a Key,
    audience: Result<Audience>,
    pager: Pager,
    groups: &'a [Group],
    document: Document,
    choices: Vec<(&'static str, Vec<Identity>)>,
    /// Why users or roles are missing from the choices.
    unlisted: Option<Error>,
}

impl Page<'_> {
    fn filters(&self) -> impl Iterator<Item = (&str, &str)> {
        ["q", "only"].into_iter().filter_map(|name| Some((name, self.cx.query.optional(name)?)))
    }

    fn is_filtered(&self) -> bool {
        self.filters().next().is_some()
    }

    fn download_url(&self) -> String {
        format!("{}/csv?{}", self.cx.path, fields::encode(self.filters()))
    }

    fn statements(&self, group: &Group) -> Vec<&Value> {
        self.document.statements.iter().filter(|it| is_named(it, group.sid)).collect()
    }

    fn members(&self, group: &Group) -> Vec<&str> {
        self.statements(group).into_iter().flat_map(members::principals).collect()
    }

    /// Describes the actions that a new member of `group` would be allowed.
    fn permissions(&self, group: &Group) -> String {
        let Some(statement) = self.statements(group).first().copied() else {
            return (group.actions)(self.key).join(", ");
        };
        let actions = members::texts(&statement["Action"]).join(", ").replace("kms:", "");
        if statement["Condition"].is_null() {
            actions
        } else {
            actions + ", under the policy's conditions"
        }
    }
}

pub(super) async fn show(cx: &Context<'_>, key: &Key) -> Result<Content> {
    let document = Document::parse(&policy::read(cx, &key.key_id).await?)?;

    let (mut choices, mut unlisted) = (Vec::new(), None);
    for (title, operation) in [("Users", "ListUsers"), ("Roles", "ListRoles")] {
        match identities::all(cx, operation).await {
            Ok(list) if list.is_empty() => {}
            Ok(list) => choices.push((title, list)),
            Err(error) => unlisted = Some(error),
        }
    }

    let audience = Audience::read(cx, &key.key_id, cx.marker()).await;
    let pager = cx.pager(audience.as_ref().ok().and_then(|it| it.next_marker.as_deref()));
    Content::new(
        "Access",
        &Page { cx, key, audience, pager, groups: &GROUPS, document, choices, unlisted },
    )
}

pub(super) async fn action(cx: &Context<'_>, id: &str) -> Result<Action> {
    let (verb, group) = cx.form.text("action").split_once('-').ok_or_else(unknown_action)?;
    let group = GROUPS.iter().find(|it| it.name == group).ok_or_else(unknown_action)?;
    let principal = cx.form.optional("principal").xor(cx.form.optional("arn"));
    let principal = principal
        .ok_or_else(|| Error::validation("Either choose a user or role, or enter an ARN."))?;

    let stored = policy::read(cx, id).await?;
    let mut document = Document::parse(&stored)?;

    let mut consequences = Vec::new();
    let question = match verb {
        "add" if !principal.starts_with("arn:") => {
            return Err(Error::validation("Enter an ARN, such as arn:aws:iam::ACCOUNT:role/NAME."));
        }
        "add" => {
            let actions = (group.actions)(&Key::describe(cx, id).await?).into_iter();
            document.add(
                group.sid,
                principal,
                &Vec::from_iter(actions.map(|it| format!("kms:{it}"))),
            );
            "Give access"
        }
        "remove" => {
            document.remove(group.sid, |it| it == principal);
            consequences.push(format!(
                "This principal is no longer a key {} of {}. It keeps any access that other \
                 statements, IAM policies or grants give it.",
                group.name,
                aliases::key_name(cx, id).await
            ));
            "Remove access"
        }
        _ => return Err(unknown_action()),
    };

    let gone = Vec::from_iter(document.remove_unique_ids());
    // KMS rejects a policy that still has a unique id. Removing the id from the remaining
    // statements is not safe: without its Deny, a renamed principal would gain access.
    if let Some(id) =
        document.statements.iter().flat_map(members::principals).find(|it| is_unique_id(it))
    {
        return Err(Error::validation(format!(
            "Another statement names {id}, which is deleted or renamed. Replace or remove it on the Policy tab first."
        )));
    }

    if !gone.is_empty() {
        consequences.push(format!(
            "Saving also removes these deleted or renamed principals: {}.",
            gone.join(", ")
        ));
    }

    let input = json!({ "KeyId": id, "Policy": document.into_text() });
    let action = Action::new(KMS, "PutKeyPolicy", input).replacing(stored);
    Ok(if consequences.is_empty() {
        action
    } else {
        action.confirm(question, principal, &consequences.join(" "))
    })
}
