//! Carries out the operator's decision of a conflict.

use casemate_backend::Backend;
use casemate_backend::error::Result;
use casemate_control_plane::Installation;
use casemate_database::{Conflict, Effect, Merge};
use casemate_events::PendingEvent;
use casemate_iam::Activity;
use serde_json::json;

use super::records::{event, show};
use super::rules::rules;
use crate::report::Report;

/// Taking the lost value passes the checks of a merge. If they object, nothing changes.
pub fn resolve(
    backend: &Backend,
    conflict: &Conflict,
    takes_lost: bool,
    report: &Report,
) -> Result<()> {
    let (Backend { database, installation, runtime, .. }, mut lines) = (backend, Vec::new());
    let mut merge = runtime.block_on(Merge::deciding(database, conflict))?;
    let rules = if takes_lost { rules(backend, &mut merge, true)? } else { Vec::new() };
    if takes_lost {
        conflict.values().ok_or("it has no lost value: deal with its cause, and pass --keep")?;
        // The lost value can be a deletion that is overdue.
        installation.suspend_deletions_for_lost_writes()?;
    }
    runtime.block_on(Box::pin(async {
        let (units, mut tx) = (merge.units(&rules).await?, database.begin().await?);
        for unit in &units {
            lines.extend(merge.write(unit, &mut tx).await?);
        }
        for line in &lines {
            match &line.effect {
                Effect::Merged(_) => {}
                Effect::Left(reason) => return Err(reason.clone().into()),
                Effect::Conflict(other) => return Err(other.reason.clone().into()),
            }
        }
        Installation::release_content(conflict, &mut tx).await?;
        tx.delete::<Conflict>(&conflict.id).await?;
        let choice = if takes_lost { "lost" } else { "kept" };
        let details = json!({ "table": conflict.table, "id": conflict.record, "value": choice });
        let decision =
            Activity::operator("ResolveMergeConflict").account(&conflict.account).details(details);
        let events = Vec::from_iter(lines.iter().map(event).chain([decision.pending()]));
        Result::Ok(PendingEvent::commit(tx, &events).await?)
    }))?;
    lines.iter().for_each(|line| show(report, line));
    Ok(())
}
