//! A key's automatic and on-demand rotation.

use askama::Template;
use casemate_aws_wire::Result;
use serde::Deserialize;
use serde_json::json;

use super::aliases;
use super::content::Content;
use super::key_metadata::Key;
use super::materials::{Material, Materials};
use crate::action::{Action, unknown_action};
use crate::context::{Context, KMS, Pager};
use crate::format::Time;

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Schedule {
    rotation_period_in_days: Option<u32>,
    next_rotation_date: Option<Time>,
}

#[derive(Template)]
#[template(path = "key_rotation.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    key: &'a Key,
    rotatable: bool,
    schedule: Schedule,
    days: String,
    materials: Vec<Material>,
    pager: Pager,
}

pub(super) async fn show(cx: &Context<'_>, key: &Key) -> Result<Content> {
    let rotatable = key.is_symmetric() && key.custom_key_store_id.is_none();
    let (mut schedule, mut materials) = (Schedule::default(), Materials::default());
    if rotatable {
        schedule = cx.call(KMS, "GetKeyRotationStatus", json!({ "KeyId": key.key_id })).await?;
        materials = Materials::read(cx, &key.key_id, cx.marker()).await?;
    }

    let days = schedule.rotation_period_in_days.unwrap_or(365).to_string();
    let (pager, materials) = (cx.pager(materials.next_marker.as_deref()), materials.rotations);
    Content::new("Rotation", &Page { cx, key, rotatable, schedule, days, materials, pager })
}

pub(super) async fn action(cx: &Context<'_>, id: &str) -> Result<Action> {
    let call = |operation| Action::new(KMS, operation, json!({ "KeyId": id }));
    Ok(match cx.form.text("action") {
        "enable" => {
            let input = json!({ "KeyId": id, "RotationPeriodInDays": cx.form.days()? });
            Action::new(KMS, "EnableKeyRotation", input)
        }
        "disable" => call("DisableKeyRotation"),
        "rotate" => call("RotateKeyOnDemand").confirm(
            "Rotate key",
            &aliases::key_name(cx, id).await,
            "New data is encrypted under new material, and existing data can still be decrypted. \
             This cannot be undone, and a key can be rotated on demand only 25 times.",
        ),
        _ => return Err(unknown_action()),
    })
}
