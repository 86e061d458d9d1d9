//! How a provider service connects to a customer's cluster as one of its clients.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use casemate_sdk::{Client, Config, Trust};
use casemate_x509::{from_pem, parse_all};

use super::Installation;
use super::reachability::placed_hsms;
use crate::driver::CLIENT_PORT;
use crate::model::{Cluster, Hsm};
use crate::site::error::Result;

/// The pool's hosts, by cluster and by the address of the network interface that leads to each.
pub(super) type InterfaceHosts = Arc<Mutex<BTreeMap<(String, Ipv4Addr), Ipv4Addr>>>;

impl Installation {
    pub(super) fn remember_interfaces(&self) -> Result<()> {
        if self.site.driver.inventory().is_some() {
            let hsms = self.deployments()?.into_iter().flat_map(placed_hsms);
            let hosts =
                hsms.filter_map(|it| Some(((it.cluster?, it.interface?.ip), it.host))).collect();
            *self.interface_hosts.lock().unwrap_or_else(PoisonError::into_inner) = hosts;
        }
        Ok(())
    }

    /// Has a client of a pool's cluster dial its hosts, and never an address of the customer's subnets.
    #[must_use]
    pub fn through_provider_network(&self, cluster: &Cluster, client: Client) -> Client {
        let Some(pool) = self.site.driver.inventory() else { return client };
        pool.introduce(&Vec::from_iter(
            cluster.hsms.iter().map(Hsm::host).filter(|it| self.site.config.network.contains(it)),
        ));
        // A command does not follow later changes.
        let initial = BTreeMap::from_iter(cluster.hsms.iter().map(|it| (it.eni_ip, it.host())));
        let (hosts, id, network) =
            (Arc::clone(&self.interface_hosts), cluster.id.clone(), self.site.config.network);
        client.with_address_map(Arc::new(move |address| {
            let IpAddr::V4(ip) = address.ip() else { return None };
            let latest = hosts
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .get(&(id.clone(), ip))
                .copied();
            let host = latest.or_else(|| initial.get(&ip).copied()).unwrap_or(ip);
            network.contains(&host).then(|| SocketAddr::from((host, CLIENT_PORT)))
        }))
    }
}

impl Cluster {
    /// The cluster's identity and CA, once it is initialized. Clones share the identity.
    #[must_use]
    pub fn trust(&self) -> Option<Trust> {
        let chain = from_pem(self.certificates.cluster_certificate.as_ref()?)?;
        let chain = parse_all(&chain)?;
        let cluster = chain.first()?.common_names().find_map(|name| name.parse().ok())?;
        Some(Trust { cluster, ca: from_pem(self.trust_anchor.as_ref()?)?, key_sha256: None })
    }

    /// The configuration of a client in the cluster's VPC.
    #[must_use]
    pub fn client_config(&self) -> Option<Config> {
        Some(Config {
            addresses: self.hsms.iter().map(|it| format!("{}:{CLIENT_PORT}", it.eni_ip)).collect(),
            every_hsm: true,
            trust: Some(self.trust()?),
            keep_password: true,
            deadline: Duration::from_secs(10),
            ..Config::uninitialized("")
        })
    }
}
