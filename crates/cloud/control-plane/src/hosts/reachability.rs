//! Tells a pool's hosts and relays who may connect to each HSM, and binds customers' subnets to the
//! relays' links.

use casemate_database::Database;
use casemate_relay::Link;

use super::PoolHosts;
use crate::clusters::is_service_cluster;
use crate::context::error::{Result, invalid};
use crate::deployment::record::{Deployment, Phase};
use crate::driver::{NetworkReport, PlacedHsm};
use crate::network::{self, Subnet};

/// The database note that holds the last `NetworkReport`. It is a note instead of a record, because
/// the reconciler can compute it again.
const NOTE: &str = "pool-network";

/// Lists a cluster's HSMs with their hosts and network interfaces.
///
/// While an HSM is being replaced, two daemons have the same interface. Full members are listed
/// last, because the last daemon gets the interface's connections.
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
    /// Reads the network report that the reconciler has stored. Returns `None` without a pool.
    pub fn network_report(&self) -> Result<Option<NetworkReport>> {
        let context = &self.context;
        context
            .driver
            .inventory()
            .map_or(Ok(None), |_| context.run(read_report(&context.database)))
    }

    /// Gives the pool the current placement of all HSMs, and stores the resulting report if it has
    /// changed.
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

    /// Binds a subnet to a relay's `link`, so that new HSMs in the subnet get an address on that
    /// link. With `None`, the binding is removed.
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
