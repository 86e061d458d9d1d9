//! Finds the changes that were made in this database after it diverged from a lost history.
//!
//! A lost history is a sequence of writes that the backup store has and the database lacks, for
//! example after the database was restored to an older state.

use casemate_aws_wire::AccountId;
use casemate_database::{Database, Merge, Record as _, Result};

use super::{ChangeBatch, batches};
use crate::{Kind, PendingEvent, gzip};

const PAGE: usize = 50;

/// Calls `visit` with the event of each change in `account` that only this database has. The same
/// event can be visited twice.
pub async fn visit_own_changes(
    database: &Database,
    merge: &Merge,
    account: &AccountId,
    visit: &mut dyn FnMut(&str),
) -> Result<()> {
    for pending in database.list::<PendingEvent>(account).await? {
        if pending.kind == Kind::Change && !merge.knows::<PendingEvent>(&pending.id()) {
            visit(&pending.event);
        }
    }

    let mut after = String::new();
    loop {
        let mut page = database.page::<ChangeBatch>(account, &after, PAGE).await?;
        page.retain(|it| it.second >= merge.base_time().to_seconds());
        let Some(last) = page.last() else { return Ok(()) };
        after = last.id();

        for batch in page.iter().filter(|it| !merge.knows::<ChangeBatch>(&it.id())) {
            let text = gzip::decompress(&batch.gzip).map_err(serde_json::Error::io)?;
            batches::events(&String::from_utf8_lossy(&text)).for_each(|(_, event)| visit(event));
        }
    }
}
