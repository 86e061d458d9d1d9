//! Offers writes that a customer's cluster has lost to the customer, as an additional backup.

use std::fs::File;
use std::path::Path;

use casemate_aws_wire::UnixMillis;
use casemate_iam::Activity;
use serde_json::json;

use super::Copies;
use super::history::{Offer, format_time};
use super::store::time_of;
use crate::backups::{last_link_of, tenant};
use crate::context::error::Result;
use crate::files;
use crate::model::{Backup, Cluster, ClusterState};

impl Copies {
    /// Adds a file to the backups of a customer's cluster, and tells the customer. Returns the
    /// backup's id, or `None` if the cluster has been deleted.
    pub fn offer(&self, id: &str, path: &Path) -> Result<Option<String>> {
        let context = &self.context;
        let cluster = context.run(context.database.get::<Cluster>(id))?;
        let Some(cluster) = cluster.filter(|it| it.state != ClusterState::Deleted) else {
            return Ok(None);
        };

        let time = time_of(&last_link_of(path)?);
        let backup = Backup::of(&cluster);
        tenant::store(context, &backup, File::open(path).map_err(files::at(path))?)?;

        let offer = Offer { backup: backup.id.clone(), time, made: UnixMillis::now() };
        self.histories.update(id, |history| history.offer = Some(offer))?;

        let details =
            json!({ "clusterId": id, "backupId": backup.id, "copyTime": format_time(time) });
        let event = Activity::service("cloudhsm", "OfferBackup").details(details);
        event.account(&cluster.account).region(&cluster.region).record();
        Ok(Some(backup.id))
    }
}
