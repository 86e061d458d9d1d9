//! Ends the day after an upgrade early, in which the old release can still be installed again.

use casemate_iam::Activity;
use serde_json::json;

use super::Installation;
use crate::deployment::monitor::Monitor;
use crate::deployment::record::{Instance, Phase};
use crate::model::Cluster;
use crate::site::error::{Result, invalid};

impl Installation {
    /// Raises a cluster's feature level as far as its HSMs allow. Returns the level before and after.
    /// It fails unless every member is healthy on the installed release.
    pub fn raise_feature_level(&self, cluster: &str) -> Result<(u32, u32)> {
        let (site, record) = (&self.site, self.deployment(cluster)?);
        let seen = Monitor::default().poll(site, &record)?;
        let is_upgraded = |it: &Instance| it.release == site.driver.release() && !it.upgrading;
        for member in record.instances.iter().filter(|it| it.phase == Phase::Member) {
            if let Some(complaint) = seen.complaint(member) {
                return Err(invalid(complaint));
            } else if !is_upgraded(member) {
                return Err(invalid(format!("{} has not been upgraded yet", member.name)));
            }
        }
        let view = seen.view.as_ref().ok_or_else(|| invalid("no HSM answers"))?;
        let (current, level) = (view.status.feature_level, view.status.possible_feature_level);
        if level <= current {
            return Ok((current, current));
        }
        view.from.connect(site)?.raise_feature_level(level)?;
        let details = json!({ "featureLevel": level, "clusterId": cluster });
        let mut event = Activity::service("cloudhsm", "RaiseFeatureLevel").details(details);
        if let Some(owner) = site.run(site.database.get::<Cluster>(cluster))? {
            event = event.account(&owner.account).region(&owner.region);
        }
        event.record();
        Ok((current, level))
    }
}
