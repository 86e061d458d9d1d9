//! Saves each key's last use, and the last call that a key refused while pending deletion.
//!
//! Requests only note these in memory, so that cryptographic operations need no database write.

use std::collections::HashMap;
use std::sync::Arc;

use casemate_aws_wire::Result;
use casemate_database::Record as _;
use casemate_events::tasks;

use super::INTERVAL;
use crate::model::deadline::RefusedCall;
use crate::model::records::LastUse;
use crate::state::Kms;

const USES_PER_TRANSACTION: usize = 1_000;

impl Kms {
    pub(super) async fn keep_saving_uses(self: Arc<Self>) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            tasks::note("store when keys were last used", &self.save_uses().await);
            tasks::note("store the refusals of keys", &self.save_refusals().await);
        }
    }

    async fn save_refusals(&self) -> Result<()> {
        let calls =
            Vec::from_iter(self.unsaved_refusals().values().take(USES_PER_TRANSACTION).cloned());
        if calls.is_empty() {
            return Ok(());
        }

        let mut tx = self.database.begin_named(RefusedCall::TABLE).await?;
        tx.put_many(&calls).await?;
        tx.commit().await?;

        // An entry that was replaced during the transaction stays for the next round.
        let mut unsaved = self.unsaved_refusals();
        for call in &calls {
            if unsaved.get(&call.key) == Some(call) {
                unsaved.remove(&call.key);
            }
        }
        Ok(())
    }

    async fn save_uses(&self) -> Result<()> {
        loop {
            let mut uses: Vec<_> =
                self.unsaved_uses().values().take(USES_PER_TRANSACTION).cloned().collect();
            if uses.is_empty() {
                return Ok(());
            }

            let times: Vec<_> = uses.iter().map(|used| used.time).collect();
            let ids: Vec<_> = uses.iter().map(LastUse::id).collect();

            // The table's lock is taken instead of each account's, so that no account's writes are
            // delayed.
            let mut tx = self.database.begin_named(LastUse::TABLE).await?;
            let saved = tx.get_many::<LastUse>(&ids).await?;
            let saved: HashMap<_, _> = saved.into_iter().map(|it| (it.key, it.time)).collect();
            uses.retain(|used| saved.get(&used.key).is_none_or(|time| *time < used.time));
            tx.put_many(&uses).await?;
            tx.commit().await?;

            // An entry that was replaced during the transaction stays for the next round.
            let mut unsaved = self.unsaved_uses();
            for (id, time) in ids.iter().zip(times) {
                if unsaved.get(id).is_some_and(|used| used.time == time) {
                    unsaved.remove(id);
                }
            }

            if ids.len() < USES_PER_TRANSACTION {
                return Ok(());
            }
        }
    }
}
