//! Finds the zone of this front end's machine.

use std::collections::BTreeSet;

use casemate_control_plane::pool::PoolConfig;

/// The zone of the pool's hosts that have an address of this machine, or name it as theirs.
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
