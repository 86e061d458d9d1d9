//! Stores what the reconciler is waiting for in the database, so that every front end can report
//! it.

use serde::{Deserialize, Serialize};

use super::{Maintenance, lock};
use crate::context::error::Result;
use crate::deployment::reason::Obstacle;
use crate::deployment::report::Report;

/// The database note that holds the obstacles. It is a note instead of a record, because the
/// reconciler computes them again and backups do not need them.
const NOTE: &str = "obstacles";
/// The length limit of each list. Service clusters are listed first, so they are dropped last.
const LISTED_MAX: usize = 256;

/// The clusters that need attention, as the reconciler last saw them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Obstacles {
    /// The clusters whose maintenance cannot continue.
    pub blocked: Vec<Obstacle>,
    /// The clusters that should survive the loss of any one zone, but currently would not.
    pub exposed: Vec<Obstacle>,
    /// The ids of active clusters that cannot be backed up, because they have no backup recipient.
    pub without_recipient: Vec<String>,
}

impl Maintenance {
    /// Reads the obstacles that the reconciler has stored, on whichever front end it runs.
    pub fn obstacles(&self) -> Result<Obstacles> {
        let stored = self.context.run(self.context.database.note(NOTE))?;
        Ok(stored.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
    }

    /// Remembers the obstacles in the report of a pass over `cluster`.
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

        // A pass without a pause has taken a step, and did not evaluate all of the planner's rules.
        // So it must not clear an obstacle.
        if !report.pause.is_zero() {
            own.blocked = report.obstacle.iter().cloned().collect();
        }
    }

    /// Stores the obstacles of `clusters` in the database. A cluster that has had no pass on this
    /// front end yet keeps the obstacles that the lease's previous holder stored.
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
