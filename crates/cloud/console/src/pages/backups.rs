//! The list of CloudHSM backups. Restoring a backup creates a cluster, so that form is in
//! `clusters.rs`.

use askama::Template;
use casemate_aws_wire::{Region, Result};
use serde::Deserialize;
use serde_json::json;

use super::clusters;
use super::content::Content;
use crate::action::{Action, Stake, unknown_action};
use crate::context::{CLOUDHSM, Context, Pager};
use crate::format::{State, Time};

const LAST: &str = "This is the cluster's last backup in this region. Unless the cluster has HSMs, \
    its keys and users are lost with it.";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Backups {
    backups: Vec<Backup>,
    next_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Backup {
    backup_id: String,
    backup_state: State,
    cluster_id: String,
    never_expires: bool,
    source_region: Option<Region>,
    create_timestamp: Time,
    delete_timestamp: Option<Time>,
}

#[derive(Template)]
#[template(path = "backups.html")]
struct List<'a> {
    cx: &'a Context<'a>,
    backups: Vec<Backup>,
    pager: Pager,
}

pub(super) async fn list(cx: &Context<'_>) -> Result<Content> {
    let filters = cx.query.optional("cluster").map(|id| json!({ "clusterIds": [id] }));
    let input = json!({ "Filters": filters, "MaxResults": 25, "NextToken": cx.marker() });
    let Backups { backups, next_token } = cx.call(CLOUDHSM, "DescribeBackups", input).await?;
    Content::new("Backups", &List { cx, backups, pager: cx.pager(next_token.as_deref()) })
}

/// Asks before `action` shortens the life of the backup `id`.
async fn confirm(
    cx: &Context<'_>,
    action: Action,
    (verb, consequence): (&'static str, &str),
    id: &str,
) -> Action {
    let input = json!({ "Filters": { "backupIds": [id] } });
    let listed = cx.call::<Backups>(CLOUDHSM, "DescribeBackups", input).await;
    let Some(backup) = listed.ok().and_then(|mut it| it.backups.pop()) else {
        return action.confirm(verb, id, consequence);
    };

    let cluster = clusters::name(cx, &backup.cluster_id).await;
    let subject = format!("{id} of {cluster}, from {}", backup.create_timestamp);

    let filters = json!({ "clusterIds": [backup.cluster_id], "states": ["READY"] });
    let input = json!({ "Filters": filters, "MaxResults": 2 });
    let ready = cx.call::<Backups>(CLOUDHSM, "DescribeBackups", input).await;
    let is_last = ready.is_ok_and(|it| it.backups.iter().all(|it| it.backup_id == id));
    let consequence = if is_last { format!("{LAST} {consequence}") } else { consequence.into() };

    action.confirm(verb, &subject, &consequence).risking(Stake::KeyStore(backup.cluster_id))
}

pub(super) async fn action(cx: &Context<'_>) -> Result<Action> {
    let id = cx.form.text("backup");
    let call = |operation| Action::new(CLOUDHSM, operation, json!({ "BackupId": id }));
    let keep = |forever: bool| {
        let input = json!({ "BackupId": id, "NeverExpires": forever });
        Action::new(CLOUDHSM, "ModifyBackupAttributes", input)
    };

    Ok(match cx.form.text("action") {
        "keep" => keep(true),
        "expire" => {
            let consequence = "The backup will be deleted when it is older than its cluster's \
                               retention period, which it may already be.";
            confirm(cx, keep(false), ("Let backup expire", consequence), id).await
        }
        "delete" => {
            let consequence =
                "The backup is deleted after 7 days. Until then you can cancel the deletion.";
            confirm(cx, call("DeleteBackup"), ("Delete backup", consequence), id).await
        }
        "undelete" => call("RestoreBackup"),
        _ => return Err(unknown_action()),
    })
}
