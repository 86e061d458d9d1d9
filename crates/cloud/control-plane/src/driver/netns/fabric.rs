//! Builds the provider's network and the VPCs out of Linux bridges, namespaces and veth pairs. A
//! file lock serializes the processes that change them.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use casemate_database::{Database, Record};
use ipnet::{IpAdd as _, IpSub as _, Ipv4Net};
use tokio::runtime::Handle;

use super::firewall;
use super::namespace::{self, Namespace};
use crate::config::HostingConfig;
use crate::driver::Launch;
use crate::files;
use crate::network::{NetworkInterface, SecurityGroup, Subnet, Vpc};

/// How often unused endpoints are deleted, and how soon a failed update is tried again.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// The networks of one installation on this machine. Methods block unless they are `async`.
pub struct Fabric {
    /// Holds the lock files.
    pub(super) directory: PathBuf,
    /// The bridge's name, which is also the prefix of every namespace's name.
    prefix: String,
    network: Ipv4Net,
    pub(super) database: Database,
    runtime: Handle,
}

impl Fabric {
    /// Creates the directory for the lock files. A network is built only when its first member is
    /// connected.
    pub fn new(config: &HostingConfig, database: Database, runtime: Handle) -> io::Result<Self> {
        let directory = config.directory.join("networks");
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        let prefix = format!("cm{:08x}", config.network.network().to_bits());
        Ok(Self { directory, prefix, network: config.network, database, runtime })
    }

    pub(super) fn lock(&self) -> io::Result<File> {
        let file = File::create(self.directory.join("lock"))?;
        file.lock().map(|()| file)
    }

    pub(super) fn query<T>(
        &self,
        query: impl Future<Output = casemate_database::Result<T>>,
    ) -> io::Result<T> {
        self.runtime.block_on(query).map_err(io::Error::other)
    }

    fn record<R: Record>(&self, id: &str) -> io::Result<R> {
        self.query(self.database.get(id))?
            .ok_or_else(|| io::Error::other(format!("{id} is gone")))
    }

    pub(super) fn namespace(&self, owner: &str) -> Namespace {
        Namespace { name: format!("{}-{owner}", self.prefix) }
    }

    /// The daemons, endpoints and VPCs that have a namespace.
    fn owners(&self) -> io::Result<Vec<String>> {
        let names = files::list(namespace::DIRECTORY.as_ref())?;
        let prefix = self.namespace("").name;
        Ok(names.iter().filter_map(|name| name.strip_prefix(&prefix)).map(Into::into).collect())
    }

    /// Gives a daemon a fresh namespace with a link to the provider's network, and one to its VPC.
    pub(super) fn connect_daemon(&self, launch: &Launch) -> io::Result<Namespace> {
        let _lock = self.lock()?;
        let host = Namespace::HOST;
        let own = self.namespace(&launch.name);
        let bridge = &self.prefix;
        let (address, length) = (launch.provider_ip, self.network.prefix_len());
        let gateway = self.network.broadcast().saturating_sub(1);
        let port = format!("cmv{:08x}", address.to_bits());

        own.delete()?;
        own.create()?;
        own.set_rules(&firewall::hsm_chains())?;

        if !host.links("type bridge")?.contains(bridge) {
            host.ip(&format!("link add name {bridge} address {} type bridge", mac(gateway)))?;
        }
        host.delete_link(&port)?;
        host.ip(&format!(
            "address replace {gateway}/{length} dev {bridge}
             link set dev {bridge} up
             link add name {port} type veth peer name provider0 address {} netns {}
             link set dev {port} master {bridge} up",
            mac(address),
            own.name,
        ))?;
        own.ip(&format!(
            "address add {address}/{length} dev provider0\nlink set dev provider0 up"
        ))?;

        if let Some(interface) = &launch.interface {
            self.plug(&own, &self.record(&interface.id)?)?;
        }
        Ok(own)
    }

    /// Links a namespace to the router of the interface's VPC. There is no shared segment, so all
    /// traffic passes the security groups. The caller holds the lock.
    pub(super) fn plug(&self, own: &Namespace, interface: &NetworkInterface) -> io::Result<()> {
        let (vpc, subnet): (Vpc, Subnet) =
            (self.record(&interface.vpc_id)?, self.record(&interface.subnet_id)?);

        let router = self.namespace(&vpc.id);
        if !router.path().exists() {
            router.create()?;
        }
        router.set_rules(&self.chains(&vpc)?)?;
        router.enable_forwarding()?;

        let (port, address) = (firewall::port_name(interface), interface.address);
        let gateway = subnet.cidr.0.network().saturating_add(1);
        router.delete_link(&port)?;
        router.ip(&format!(
            "link add name {port} type veth peer name eni0 netns {}
             address add {gateway} peer {address} dev {port}
             link set dev {port} up",
            own.name
        ))?;

        own.ip(&format!(
            "address add {address} peer {gateway} dev eni0
             link set dev eni0 up
             route add {} via {gateway}",
            vpc.cidr.0
        ))
        .map(drop)
    }

    /// Deletes a daemon's namespace. If no daemon or endpoint is left, also deletes the VPCs'
    /// routers and the bridge.
    pub(super) fn disconnect(&self, name: &str) -> io::Result<()> {
        let _lock = self.lock()?;
        self.namespace(name).delete()?;
        let owners = self.owners()?;
        if owners.iter().all(|owner| owner.starts_with("vpc-")) {
            owners.iter().try_for_each(|vpc| self.namespace(vpc).delete())?;
            Namespace::HOST.delete_link(&self.prefix)?;
        }
        Ok(())
    }

    fn chains(&self, vpc: &Vpc) -> io::Result<String> {
        let mut interfaces = self.query(self.database.list::<NetworkInterface>(&vpc.scope()))?;
        interfaces.retain(|interface| interface.vpc_id == vpc.id);
        Ok(firewall::router_chains(&interfaces, &self.query(self.database.list(&vpc.scope()))?))
    }

    /// Applies the current security groups to every VPC's router, even if one of them fails.
    fn update_routers(&self) -> io::Result<()> {
        let update = |id: &String| {
            let _lock = self.lock()?;
            let router = self.namespace(id);
            match self.query(self.database.get(id))? {
                Some(vpc) => router.set_rules(&self.chains(&vpc)?),
                None => router.delete(),
            }
        };

        let mut result = Ok(());
        for id in self.owners()?.iter().filter(|owner| owner.starts_with("vpc-")) {
            result = update(id).and(result);
        }
        result
    }

    /// Applies changes of security groups and cleans up after killed endpoints. It never returns.
    pub async fn follow_security_groups(self: Arc<Self>) {
        let mut changes =
            self.database.watch(&[Vpc::TABLE, SecurityGroup::TABLE, NetworkInterface::TABLE]);
        let mut outdated = true;
        loop {
            let fabric = Arc::clone(&self);
            let pass = tokio::task::spawn_blocking(move || {
                let updated = if outdated { fabric.update_routers() } else { Ok(()) };
                fabric.sweep_endpoints().and(updated)
            });
            let result = pass.await.unwrap_or_else(|panic| Err(panic.into()));
            casemate_events::tasks::note("apply the security groups", &result);

            let changed = tokio::time::timeout(SWEEP_INTERVAL, changes.changed()).await.is_ok();
            outdated = changed || result.is_err();
        }
    }
}

/// Derives a MAC address from the IP address, so that neighbours' ARP entries stay valid when a
/// link is rebuilt.
fn mac(address: std::net::Ipv4Addr) -> String {
    format!("02:00{}", address.octets().map(|octet| format!(":{octet:02x}")).concat())
}
