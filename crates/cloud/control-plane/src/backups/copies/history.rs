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

/// The restore of a cluster from a copy that may lack its last writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovered {
    /// A service cluster's name, or the API id.
    pub cluster: String,
    /// The copy has every write before this time.
    pub time: UnixMillis,
    /// Where the copy was found.
    pub source: CopySource,
    /// Describes the writes that are known to be missing from it.
    pub losses: Vec<String>,
    /// Set until the operator acknowledges a loss, or a recovery that no command of theirs began.
    pub needs_review: bool,
    /// When the copy was chosen.
    pub chosen: UnixMillis,
}

/// As in `2030-01-31T12:00:00.123Z`.
#[must_use]
pub fn format_time(time: UnixMillis) -> String {
    let seconds = Timestamp(time).iso8601();
    format!("{}.{:03}Z", seconds.trim_end_matches('Z'), time.0 % 1000)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    /// The cluster has HSMs, or their final backup is recorded.
    #[default]
    Normal,
    /// Its HSMs have ended without a final backup.
    Lost,
    /// The same, and the recorded backup is now the best copy there was, from this source.
    Secured(CopySource),
    /// Its next first HSM restores the recorded backup, which is at this position.
    Chosen(Position),
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RestoreHistory {
    pub(super) id: String,
    pub(super) stage: Stage,
    pub(super) lineage: Lineage,
    /// The last backup that was taken without a majority, and the time of the one before it.
    pub(super) survivor: Option<(Position, UnixMillis)>,
    pub(crate) recovered: Option<Recovered>,
    #[serde(default)]
    pub(crate) offer: Option<Offer>,
}

/// A backup with writes that the cluster has lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Offer {
    pub(crate) backup: String,
    /// It has the writes up to this time.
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
    /// Notes that the cluster's members share `incarnation`.
    pub(super) fn note_running(&mut self, incarnation: &str) {
        // Adopted daemons may continue a history that had been given up.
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

/// Each cluster's restores, and the lineage that follows from them.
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

    /// What a chain in the backup store records about the origin of a cluster's incarnation.
    pub fn lineage(&self, cluster: &str, incarnation: &str) -> Result<String> {
        let mut history = self.of(cluster)?;
        history.note_running(incarnation);
        Ok(serde_json::to_string(&history.lineage.forks).map_err(std::io::Error::other)?)
    }

    /// Each cluster's last recovery.
    pub fn recoveries(&self) -> Result<Vec<Recovered>> {
        let histories = self.context.run(self.table.read())?;
        Ok(histories.records().filter_map(|it| it.recovered.clone()).collect())
    }

    /// Returns the recoveries that needed a review.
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
