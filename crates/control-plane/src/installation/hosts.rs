//! The operator's and the reconciler's work on the hosts of a pool.

use std::net::Ipv4Addr;

use super::Installation;
use crate::deployment::record::Phase;
use crate::driver::HostReport;
use crate::site::error::{Result, invalid};

impl Installation {
    /// Asks every host of the pool. `None` for the other drivers.
    pub fn hosts(&self) -> Result<Option<Vec<HostReport>>> {
        Ok(self.site.driver.inventory().map(|pool| pool.hosts()).transpose()?)
    }

    /// Zeroizes a daemon that belongs to no cluster's record, which frees its host.
    pub fn release_host(&self, address: Ipv4Addr, daemon: &str) -> Result<()> {
        let pool =
            self.site.driver.inventory().ok_or_else(|| invalid("the driver is not `pool`"))?;
        let records = self.deployments()?;
        if let Some(record) =
            records.iter().find(|it| it.instances.iter().any(|it| it.name == daemon))
        {
            return Err(invalid(format!(
                "{daemon} belongs to {}, which still needs it",
                record.id
            )));
        }
        let is_there =
            |it: &HostReport| it.address == address && it.daemon.as_deref() == Some(daemon);
        if !pool.hosts()?.iter().any(is_there) {
            return Err(invalid(format!("{address} does not report {daemon}: see `pool list`")));
        }
        Ok(pool.connect(daemon, address)?.zeroize()?)
    }

    /// Deals with the hosts that have come back. A removed member's copy is kept while its cluster
    /// has no majority, because it may be the last one.
    pub(crate) fn catch_up_on_hosts(&self) -> Result<()> {
        let Some(pool) = self.site.driver.inventory() else { return Ok(()) };
        let is_safe = |cluster: &str| {
            let record = self.deployment(cluster);
            let has_ended =
                record.is_ok_and(|it| it.instances.iter().all(|it| it.phase == Phase::Destroying));
            has_ended || self.view_of(cluster).is_ok_and(|view| view.health.has_majority)
        };
        Ok(pool.catch_up(&is_safe)?)
    }
}
