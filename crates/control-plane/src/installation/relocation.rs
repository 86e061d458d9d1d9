//! Gives customers' HSMs new addresses, if a restore's driver or network cannot serve the recorded ones.

use casemate_database::Transaction;
use ipnet::Ipv4Net;

use super::Installation;
use crate::model::{Cluster, Hsm};
use crate::network::{self, InterfaceRequest, PROVIDER_POOL, Subnet};
use crate::site::error::{Result, invalid};

/// Where a driver's HSMs have their client addresses.
#[derive(Clone, Copy)]
enum Addressing {
    Host,
    Subnet,
    Provider(Ipv4Net),
}

impl Addressing {
    fn serves(self, hsm: &Hsm, subnet: Ipv4Net) -> bool {
        let has_interface = hsm.interface_id().is_some();
        match self {
            Self::Host => !has_interface,
            Self::Subnet => has_interface && subnet.contains(&hsm.eni_ip),
            Self::Provider(network) => has_interface && network.contains(&hsm.eni_ip),
        }
    }
}

impl Installation {
    /// Keeps each HSM's id and zone. Call it before [`Self::prepare_restore`]; it can be repeated.
    pub fn relocate_hsms(&self, private_networks: bool) -> Result<()> {
        let site = &self.site;
        let addressing = match site.driver.inventory() {
            Some(_) => Addressing::Host,
            None if private_networks => Addressing::Subnet,
            None => Addressing::Provider(site.config.network),
        };
        // On a pool a daemon owns its address, and elsewhere its slot does.
        let instances = self.deployments()?.into_iter().flat_map(|it| it.instances);
        let on_hosts = matches!(addressing, Addressing::Host);
        let foreign: Vec<_> =
            instances.map(|it| if on_hosts { it.slot.id } else { it.name }).collect();
        let clusters = site.run(site.database.all::<Cluster>())?;
        site.runtime.block_on(async {
            let mut transaction = site.database.begin().await?;
            for owner in &foreign {
                network::release_address(&mut transaction, PROVIDER_POOL, owner).await?;
            }
            for cluster in clusters {
                relocate(&mut transaction, cluster, addressing).await?;
            }
            Ok(transaction.commit().await?)
        })
    }
}

async fn relocate(
    transaction: &mut Transaction,
    mut cluster: Cluster,
    addressing: Addressing,
) -> Result<()> {
    for hsm in &mut cluster.hsms {
        let subnet = transaction.get::<Subnet>(&hsm.subnet_id).await?;
        // An adopted cluster may have none.
        let Some(subnet) = subnet.filter(|it| !addressing.serves(hsm, it.cidr.0)) else { continue };
        network::delete_interface(transaction, &std::mem::take(&mut hsm.eni_id)).await?;
        let shared_network = match addressing {
            Addressing::Host => continue,
            Addressing::Subnet => None,
            Addressing::Provider(network) => Some(network),
        };
        let request = InterfaceRequest {
            subnet: &subnet,
            groups: vec![cluster.security_group.clone()],
            description: format!("CloudHSM managed interface for {}", cluster.id),
            address: None,
            shared_network,
        };
        let interface = network::create_interface(transaction, request).await?;
        let range = shared_network.unwrap_or(subnet.cidr.0);
        let interface = interface.ok_or_else(|| invalid(format!("{range} has no free address")))?;
        (hsm.eni_id, hsm.eni_ip) = (interface.id, interface.address);
    }
    Ok(transaction.put(&cluster).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::HsmState;

    #[test]
    fn an_address_is_kept_only_under_the_addressing_that_made_it() {
        let [subnet, provider] = ["172.31.0.0/20", "127.0.128.0/17"].map(|it| it.parse().unwrap());
        for (interface, address, kept) in [
            ("", "172.31.0.9", [true, false, false]),
            ("eni-1", "172.31.0.9", [false, true, false]),
            ("eni-1", "127.0.128.20", [false, false, true]),
            ("eni-1", "127.1.128.20", [false; 3]),
        ] {
            let hsm = Hsm {
                id: String::new(),
                zone: String::new(),
                subnet_id: String::new(),
                eni_id: interface.into(),
                eni_ip: address.parse().unwrap(),
                state: HsmState::Active,
                state_message: String::new(),
                created: 0,
            };
            let all = [Addressing::Host, Addressing::Subnet, Addressing::Provider(provider)];
            assert_eq!(all.map(|it| it.serves(&hsm, subnet)), kept, "{interface} {address}");
        }
    }
}
