//! Shares with all front ends what the reconciler is waiting for.

use serde::{Deserialize, Serialize};

use super::{Maintenance, lock};
use crate::context::error::Result;
use crate::deployment::reason::Obstacle;
use crate::deployment::report::Report;

/// A note, not a record: the reconciler derives it again, so backups do not need it.
const NOTE: &str = "obstacles";
/// Service clusters come first.
const LISTED_MAX: usize = 256;

/// The clusters that need attention, as the reconciler last saw them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Obstacles {
    /// Those whose maintenance cannot go on.
    pub blocked: Vec<Obstacle>,
    /// Those that should survive the loss of any one zone, and would not.
    pub exposed: Vec<Obstacle>,
    /// The ids of active clusters that cannot be backed up, because they have no backup recipient.
    pub without_recipient: Vec<String>,
}

impl Maintenance {
    /// Reads what the holder of the reconciler's lease has stored.
    pub fn obstacles(&self) -> Result<Obstacles> {
        let stored = self.context.run(self.context.database.note(NOTE))?;
        Ok(stored.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
    }

    /// A pass that took a step has not asked every rule, so it clears no obstacle.
    pub(crate) fn note_obstacles(&self, cluster: &str, report: &Report) {
        let mut clusters = lock(&self.obstacles);
        let own = clusters.entry(cluster.to_owned()).or_default();
        own.exposed = report.exposure.iter().cloned().collect();

        if let Some(view) = &report.view {
            let lacks_recipient = view.is_active() && view.status.backup_recipients.is_empty();
            own.without_recipient = Vec::from_iter(lacks_recipient.then(|| cluster.to_owned()));
        } else if report.slots.is_empty() {
            own.without_recipient.clear();
        }

        if !report.pause.is_zero() {
            own.blocked = report.obstacle.iter().cloned().collect();
        }
    }

    /// Stores the obstacles of `clusters`. One that has had no pass yet keeps those that the former
    /// holder of the lease stored.
    pub(crate) fn publish_obstacles(&self, clusters: &[String]) -> Result<()> {
        let stored = self.obstacles()?;
        let known = lock(&self.obstacles).clone();

        let mut next = Obstacles::default();
        for cluster in clusters {
            let source = known.get(cluster).unwrap_or(&stored);
            next.blocked.extend(source.blocked.iter().filter(|it| it.cluster == *cluster).cloned());
            next.exposed.extend(source.exposed.iter().filter(|it| it.cluster == *cluster).cloned());
            if source.without_recipient.contains(cluster) {
                next.without_recipient.push(cluster.clone());
            }
        }
        next.blocked.truncate(LISTED_MAX);
        next.exposed.truncate(LISTED_MAX);
        next.without_recipient.truncate(LISTED_MAX);

        if next == stored {
            return Ok(());
        }
        let text = serde_json::to_string(&next).map_err(std::io::Error::other)?;
        self.context.run(self.context.database.set_note(NOTE, Some(&text)))
    }
}
