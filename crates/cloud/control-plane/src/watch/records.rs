//! What the database keeps about the watch over the service clusters.

use casemate_database::{Migration, Record, Schema};
use serde::{Deserialize, Serialize};

use super::comparison::Difference;
use super::log::{LastChanges, Progress};

pub(crate) const SCHEMA: Schema = Schema {
    component: "service-watch",
    migrations: &[Migration::Tables(&[Bookmark::TABLE, Acceptance::TABLE])],
};

/// How far the events cover a service cluster's management log. The record commits together with
/// those events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bookmark {
    pub(super) cluster: String,
    pub(super) progress: Progress,
    /// The fingerprint of the cluster's recovery key, as a front end last found it in its own
    /// credentials. A front end that still waits for new credentials learns of the key here.
    pub(super) recovery_key: String,
}

impl Bookmark {
    pub(crate) const fn last_changes(&self) -> &LastChanges {
        &self.progress.last_changes
    }

    pub(crate) fn at_start(cluster: &str) -> Self {
        Self { cluster: cluster.to_owned(), ..Self::default() }
    }
}

impl Record for Bookmark {
    const TABLE: &'static str = "service_log_bookmarks";

    fn id(&self) -> String {
        self.cluster.clone()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

/// A difference in the state of a service cluster that the operator has accepted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Acceptance {
    pub(super) cluster: String,
    pub(super) name: String,
    /// The [`Difference::identity`] that was accepted.
    #[serde(default)]
    pub(super) identity: String,
}

impl Acceptance {
    pub(super) fn covers(&self, difference: &Difference) -> bool {
        self.name == difference.name && self.identity == difference.identity
    }

    /// Whether `difference` has the accepted name, but is another user or recipient.
    pub(crate) fn is_contradicted_by(&self, difference: &Difference) -> bool {
        self.name == difference.name && self.identity != difference.identity
    }
}

impl Record for Acceptance {
    const TABLE: &'static str = "accepted_differences";

    fn id(&self) -> String {
        self.name.clone()
    }

    fn scope(&self) -> String {
        self.cluster.clone()
    }
}
