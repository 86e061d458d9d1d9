//! What the database remembers about a cluster's restores.

use std::sync::Arc;

use casemate_aws_wire::{Timestamp, UnixMillis};
use casemate_database::{Migration, Record, Schema};
use serde::{Deserialize, Serialize};

use super::choice::CopySource;
use crate::backups::lineage::{Fork, Lineage, Position};
use crate::clusters::Clusters;
use crate::context::Context;
use crate::context::error::Result;
use crate::deployment::record::Deployment;
use crate::mirror::Mirror;

pub(crate) const SCHEMA: Schema =
    Schema { component: "copies", migrations: &[Migration::Tables(&[RestoreHistory::TABLE])] };

/// A recovery: the restore of a cluster from a copy that may lack the cluster's last writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovered {
    /// A service cluster's name, or the API id of a customer's cluster.
    pub cluster: String,
    /// The copy has every write before this time.
    pub time: UnixMillis,
    /// Where the copy was found.
    pub source: CopySource,
    /// Descriptions of the writes that are known to be missing from the copy.
    pub losses: Vec<String>,
    /// Set if writes were lost, or if the recovery began without an operator's command. The
    /// operator clears the flag by acknowledging the recovery.
    pub needs_review: bool,
    /// When the copy was chosen.
    pub chosen: UnixMillis,
}

/// Formats a time with milliseconds, as in `2030-01-31T12:00:00.123Z`.
#[must_use]
pub fn format_time(time: UnixMillis) -> String {
    let seconds = Timestamp(time).iso8601();
    format!("{}.{:03}Z", seconds.trim_end_matches('Z'), time.0 % 1000)
}

/// How far a cluster has come between the loss of its HSMs and its restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    /// The cluster has HSMs, or their final backup is recorded.
    #[default]
    Normal,
    /// The cluster's HSMs have ended without a final backup.
    Lost,
    /// The HSMs were lost, and the best copy, which came from this source, has since been made the
    /// recorded backup.
    Secured(CopySource),
    /// The cluster's next first HSM will restore the recorded backup, which is at this position.
    Chosen(Position),
}

/// The record of one cluster's restores.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RestoreHistory {
    pub(super) id: String,
    pub(super) stage: Stage,
    pub(super) lineage: Lineage,
    /// The position of the last backup that was taken without a majority, and the time of the
    /// backup before it. A survivor may have lagged, so the earlier time stands in for its own.
    pub(super) survivor: Option<(Position, UnixMillis)>,
    pub(crate) recovered: Option<Recovered>,
    #[serde(default)]
    pub(crate) offer: Option<Offer>,
}

/// A backup that was offered to the customer, because it has writes that the cluster has lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Offer {
    pub(crate) backup: String,
    /// The backup has the writes up to this time.
    pub(crate) time: UnixMillis,
    pub(crate) made: UnixMillis,
}

impl Record for RestoreHistory {
    const TABLE: &'static str = "cluster_histories";

    fn id(&self) -> String {
        self.id.clone()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

impl RestoreHistory {
    /// Notes that the cluster is running as `incarnation`. If a copy had been chosen, the restore
    /// is complete and is added to the lineage.
    pub(super) fn note_running(&mut self, incarnation: &str) {
        // An incarnation with a recorded end did not come from the chosen copy: adopted daemons are
        // continuing a history that had been given up.
        let was_known = self.lineage.end_of(incarnation).is_some();
        if let (Stage::Chosen(parent), false) = (std::mem::take(&mut self.stage), was_known) {
            self.lineage.add(Fork { child: incarnation.to_owned(), parent });
        }
        self.lineage.revive(incarnation);
    }

    /// Whether nothing was written after the recorded backup.
    pub(super) fn has_final_backup(&self, record: &Deployment) -> bool {
        let last = record.backup.as_ref().and_then(|it| Some((it.incarnation.as_ref()?, it.index)));
        last.is_some_and(|(incarnation, index)| {
            self.lineage.end_of(incarnation).is_some_and(|end| end.index == index)
                && self.lineage.forks.last().is_none_or(|it| it.parent.incarnation != *incarnation)
        })
    }
}

/// Reads and updates each cluster's restore history.
pub struct Histories {
    pub(super) context: Arc<Context>,
    pub(super) clusters: Arc<Clusters>,
    table: Mirror<RestoreHistory>,
}

impl Histories {
    pub(crate) fn new(context: &Arc<Context>, clusters: &Arc<Clusters>) -> Self {
        let table = Mirror::new(&context.database);
        Self { context: Arc::clone(context), clusters: Arc::clone(clusters), table }
    }

    pub(crate) fn of(&self, id: &str) -> Result<RestoreHistory> {
        let stored = self.context.run(self.context.database.get(id))?;
        Ok(RestoreHistory { id: id.to_owned(), ..stored.unwrap_or_default() })
    }

    pub(super) fn update(&self, id: &str, change: impl FnOnce(&mut RestoreHistory)) -> Result<()> {
        self.context.run(async {
            let mut transaction = self.context.database.begin().await?;
            let mut history =
                RestoreHistory { id: id.into(), ..transaction.get(id).await?.unwrap_or_default() };
            change(&mut history);
            transaction.put(&history).await?;
            transaction.commit().await
        })
    }

    /// Returns the cluster's restores as JSON. A chain in the backup store carries this text, so
    /// that the origin of `incarnation` is known without the database.
    pub fn lineage(&self, cluster: &str, incarnation: &str) -> Result<String> {
        let mut history = self.of(cluster)?;
        history.note_running(incarnation);
        Ok(serde_json::to_string(&history.lineage.forks).map_err(std::io::Error::other)?)
    }

    /// Returns the last recovery of each cluster that has had one.
    pub fn recoveries(&self) -> Result<Vec<Recovered>> {
        let histories = self.context.run(self.table.read())?;
        Ok(histories.records().filter_map(|it| it.recovered.clone()).collect())
    }

    /// Marks all recoveries as reviewed, and returns the ones that were still awaiting a review.
    pub fn acknowledge_recoveries(&self) -> Result<Vec<Recovered>> {
        let mut pending = self.recoveries()?;
        pending.retain(|it| it.needs_review);

        for seen in &pending {
            self.update(&seen.cluster, |history| {
                if let Some(same) = history.recovered.as_mut().filter(|it| *it == seen) {
                    same.needs_review = false;
                }
            })?;
        }
        Ok(pending)
    }
}
