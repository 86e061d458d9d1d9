//! Finds the zone of this front end's machine.

use std::collections::BTreeSet;

use casemate_control_plane::pool::PoolConfig;

/// Returns the zone of the pool hosts that are on this machine, going by their address or their
/// `machine` setting. Returns `None` if there are none, or if their zones differ.
pub(crate) fn own(pool: &PoolConfig) -> Option<char> {
    let name = nix::unistd::gethostname().ok()?;
    let interfaces = nix::ifaddrs::getifaddrs().ok()?;
    let addresses =
        Vec::from_iter(interfaces.filter_map(|it| Some(it.address?.as_sockaddr_in()?.ip())));

    let mut zones = BTreeSet::new();
    for host in &pool.hosts {
        if addresses.contains(&host.address) || host.machine.as_ref().is_some_and(|it| name == **it)
        {
            zones.insert(host.zone);
        }
    }
    zones.pop_first().filter(|_| zones.is_empty())
}
