//! How a provider service connects to a customer's cluster as one of its clients.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use casemate_sdk::{Client, ClientIdentity, Config, Trust};
use casemate_x509::from_pem;
use rcgen::{ExtendedKeyUsagePurpose, KeyPair};

use crate::clusters::Clusters;
use crate::context::Context;
use crate::context::error::{Result, invalid};
use crate::context::pki::DAEMON_VALIDITY;
use crate::driver::CLIENT_PORT;
use crate::hosts::reachability::placed_hsms;
use crate::model::{Cluster, Hsm};

/// Maps a cluster's id and the address of an HSM's network interface to that HSM's pool host.
type InterfaceHosts = Arc<Mutex<BTreeMap<(String, Ipv4Addr), Ipv4Addr>>>;

/// Provides the client certificate and the routes with which KMS reaches customers' clusters.
pub struct TenantAccess {
    context: Arc<Context>,
    clusters: Arc<Clusters>,
    interface_hosts: InterfaceHosts,
}

impl TenantAccess {
    pub(crate) fn new(context: &Arc<Context>, clusters: &Arc<Clusters>) -> Self {
        Self {
            context: Arc::clone(context),
            clusters: Arc::clone(clusters),
            interface_hosts: Arc::default(),
        }
    }

    /// Issues a client certificate for a custom key store, under `kms-client-root.crt`.
    ///
    /// The chain also leads to the earlier versions of that root, which customers may still have
    /// registered.
    pub fn kms_identity(&self, store_id: &str) -> Result<ClientIdentity> {
        let credentials = &**self.context.credentials;
        let root = &credentials.kms_client_root;
        let issued = root.issue(store_id, ExtendedKeyUsagePurpose::ClientAuth, DAEMON_VALIDITY)?;

        let chain = [&issued.certificate].into_iter().chain(&credentials.kms_client_links);
        let chain: Option<_> = chain.map(|it| from_pem(it).map(Into::into)).collect();
        Ok(ClientIdentity {
            chain: chain.ok_or(rcgen::Error::CouldNotParseCertificate)?,
            key: KeyPair::from_pem(&issued.key)?.serialize_der().try_into().map_err(invalid)?,
        })
    }

    /// Reads and caches the host of each HSM in a pool, so that clients can find the HSMs while the
    /// database is down.
    pub fn remember_routes(&self) -> Result<()> {
        if self.context.driver.inventory().is_some() {
            let hsms = self.clusters.deployments()?.into_iter().flat_map(placed_hsms);
            let hosts =
                hsms.filter_map(|it| Some(((it.cluster?, it.interface?.ip), it.host))).collect();
            *self.interface_hosts.lock().unwrap_or_else(PoisonError::into_inner) = hosts;
        }
        Ok(())
    }

    /// Makes a client connect directly to the pool hosts of `cluster`, and never to an address in
    /// the customer's subnets. Without a pool, the client is returned unchanged.
    #[must_use]
    pub fn through_provider_network(&self, cluster: &Cluster, client: Client) -> Client {
        let Some(pool) = self.context.driver.inventory() else { return client };
        let network = self.context.config.network;
        let own_hosts = cluster.hsms.iter().map(Hsm::host).filter(|it| network.contains(it));
        pool.introduce(&Vec::from_iter(own_hosts));

        // Fall back on the hosts in the cluster's record, because the cached routes are not
        // refreshed in a command-line process.
        let initial = BTreeMap::from_iter(cluster.hsms.iter().map(|it| (it.eni_ip, it.host())));
        let hosts = Arc::clone(&self.interface_hosts);
        let id = cluster.id.clone();

        client.with_address_map(Arc::new(move |address| {
            let IpAddr::V4(ip) = address.ip() else { return None };
            let key = (id.clone(), ip);
            let latest = hosts.lock().unwrap_or_else(PoisonError::into_inner).get(&key).copied();
            let host = latest.or_else(|| initial.get(&ip).copied()).unwrap_or(ip);
            network.contains(&host).then(|| SocketAddr::from((host, CLIENT_PORT)))
        }))
    }
}

impl Cluster {
    /// Returns the cluster's identity and CA, once the cluster is initialized. A clone of the
    /// cluster has the same identity.
    #[must_use]
    pub fn trust(&self) -> Option<Trust> {
        let cluster = self.certified_id()?;
        Some(Trust { cluster, ca: from_pem(self.trust_anchor.as_ref()?)?, key_sha256: None })
    }

    /// The configuration of a client in the cluster's VPC.
    #[must_use]
    pub fn client_config(&self) -> Option<Config> {
        Some(Config {
            addresses: self.hsms.iter().map(|it| format!("{}:{CLIENT_PORT}", it.eni_ip)).collect(),
            every_hsm: true,
            trust: Some(self.trust()?),
            deadline: Duration::from_secs(10),
            ..Config::uninitialized("")
        })
    }
}
