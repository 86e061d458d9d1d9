//! Events that commit together with their change, and then wait in the database for the relay.

use casemate_aws_wire::AccountId;
use casemate_database::{Record, Result, Transaction};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::Kind;
use crate::history::next_order;

/// Wakes this process's relay after a commit. The relays of other processes find the event when
/// they poll.
pub(crate) static COMMITTED: Notify = Notify::const_new();

/// An event that waits in the database until the relay copies it to the log. Searches of the
/// history already find it.
#[derive(Clone, Serialize, Deserialize)]
pub struct PendingEvent {
    id: String,
    pub(crate) account: AccountId,
    pub(crate) kind: Kind,
    pub(crate) order: u64,
    pub(crate) event: String,
}

impl Record for PendingEvent {
    const TABLE: &'static str = "pending_events";

    fn id(&self) -> String {
        self.id.clone()
    }

    fn scope(&self) -> String {
        self.account.to_string()
    }
}

impl PendingEvent {
    /// Creates an event for `account`. The account is empty for an event that only the operator
    /// sees.
    #[must_use]
    pub fn new(account: &AccountId, kind: Kind, event: String) -> Self {
        let order = next_order();
        let id = format!("{order:016x}-{}", casemate_aws_wire::ids::uuid());
        Self { id, account: account.clone(), kind, order, event }
    }

    /// The length of the event's JSON in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.event.len()
    }

    /// Adds `events` to the transaction, and commits it.
    pub async fn commit(mut transaction: Transaction, events: &[Self]) -> Result<()> {
        events.iter().try_for_each(|event| transaction.put_new(event))?;
        transaction.commit().await?;
        if !events.is_empty() {
            COMMITTED.notify_one();
        }
        Ok(())
    }
}
