//! The operator's and the reconciler's work on who reaches the HSMs of a pool.

use casemate_database::Database;
use casemate_relay::Link;

use super::PoolHosts;
use crate::clusters::is_service_cluster;
use crate::context::error::{Result, invalid};
use crate::deployment::record::{Deployment, Phase};
use crate::driver::{NetworkReport, PlacedHsm};
use crate::network::{self, Subnet};

/// A note, not a record: the reconciler derives it again.
const NOTE: &str = "pool-network";

/// While an HSM is replaced, its newest member comes last, and so gets the interface's connections.
pub(crate) fn placed_hsms(mut record: Deployment) -> impl Iterator<Item = PlacedHsm> {
    record.instances.retain(|it| !it.slot.witness && it.phase != Phase::Destroying);
    record.instances.sort_by_key(|it| it.phase == Phase::Member);

    let cluster = Some(record.id).filter(|id| !is_service_cluster(id));
    record.instances.into_iter().map(move |it| PlacedHsm {
        daemon: it.name,
        cluster: cluster.clone(),
        zone: it.slot.zone,
        host: it.provider_ip,
        interface: it.slot.interface,
    })
}

pub(crate) async fn read_report(
    database: &Database,
) -> casemate_database::Result<Option<NetworkReport>> {
    Ok(database.note(NOTE).await?.and_then(|text| serde_json::from_str(&text).ok()))
}

impl PoolHosts {
    /// Reads what the holder of the reconciler's lease has stored. `None` without a pool.
    pub fn network_report(&self) -> Result<Option<NetworkReport>> {
        let context = &self.context;
        context
            .driver
            .inventory()
            .map_or(Ok(None), |_| context.run(read_report(&context.database)))
    }

    pub(crate) fn publish_network(&self) -> Result<()> {
        let Some(pool) = self.context.driver.inventory() else { return Ok(()) };
        let hsms = self.clusters.deployments()?.into_iter().flat_map(placed_hsms);
        let report = pool.publish(hsms.collect())?;

        if self.network_report()?.as_ref() == Some(&report) {
            return Ok(());
        }
        let text = serde_json::to_string(&report).map_err(std::io::Error::other)?;
        self.context.run(self.context.database.set_note(NOTE, Some(&text)))
    }

    /// Gives the HSMs that are created in a subnet from now on an address on `link`, or ends that.
    pub fn bind_subnet(&self, id: &str, link: Option<Link>) -> Result<Subnet> {
        let context = &self.context;
        context.runtime.block_on(async {
            let mut transaction = context.database.begin().await?;
            let subnet: Subnet = transaction
                .get(id)
                .await?
                .ok_or_else(|| invalid(format!("{id} does not exist")))?;

            if link.is_some()
                && !context.driver.inventory().is_some_and(|it| it.has_relay(&subnet.zone))
            {
                return Err(invalid(format!("`pool.relays` has no relay for {}", subnet.zone)));
            }

            match network::bind_subnet(
                &mut transaction,
                subnet.clone(),
                link,
                context.config.network,
            )
            .await?
            {
                Some(reason) => Err(invalid(reason)),
                None => Ok(transaction.commit().await.map(|()| subnet)?),
            }
        })
    }
}
