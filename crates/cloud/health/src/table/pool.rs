//! Findings about a pool's hosts, security groups and relays.

use casemate_control_plane::driver::{
    HostReport, HostState, NetworkReport, PoolKeyFault, RelayReport,
};
use casemate_control_plane::{NAME_RECOVERY_KEY, Remedy};

use crate::finding::{Finding, Findings, Subject};
use crate::observation::{Observation, is_down};
use crate::row::Alert::Ticket;
use crate::row::section;

const CHECK_RELAY: &str = "Check the relay's service and the network to it, and that its links are up and have no address.";

section! {
    "A pool",
    HOST_FAULT("host_fault", Warning, Ticket("HostUnusable", "10m")) {
        summary: "The host {of an HSM or a spare} {has a fault, or is unreachable}.",
        action: "Repair it, or the network to it. If it is gone for good, replace it in `pool.hosts`.",
        explains: &[&["host_fault", "no_spare_host", "hsm_down", "cluster_not_set_up",
            "maintenance_fails", "maintenance_blocked", "zone_exposed", "rules_unconfirmed",
            "customer_backup_lags", "key_store_down"]],
    } example { "hosts": [{ "address": "10.0.0.9", "zone": "a", "attested": false, "state": "unusable", "fault": "silent" }] }
    NO_SPARE_HOST("no_spare_host", Warning, Ticket("NoSpareHost", "30m")) {
        summary: "The pool has no free {host}, so none that fails can be replaced.",
        action: "Add one to `pool.hosts`.",
    } example { "hosts": [{ "address": "10.0.0.9", "zone": "a", "attested": false, "state": "running" }] }
    POOL_KEY_UNSET("pool_key_unset", Warning, Ticket("PoolKeyFault", "1h")) {
        summary: "The pool has no pool key, so a thief of the credentials can take the keys.",
        action: "Give the hosts one, and set `pool.key_sha256`: see \"The pool key\" in the manual.",
    } example { "lacks_pool_key": true }
    HOST_POOL_KEY("host_pool_key", Warning, Ticket("PoolKeyFault", "1h")) {
        summary: "The host {of an HSM or a spare} has {no pool key, or another one}, so {it does not guard its keys, or cannot join}.",
        action: "Give it the pool's /etc/casemate/pool.key, and restart it. If the hosts have a new key, correct `pool.key_sha256` instead.",
        explains: &[&["no_spare_host"]],
    } example { "hosts": [{ "address": "10.0.0.9", "zone": "a", "attested": false, "state": "unusable", "pool_key_fault": "missing" }] }
    HOST_NAMES_RETIRED_KEY("host_names_retired_key", Warning, Ticket("PoolKeyFault", "1h")) {
        summary: "The host {of an HSM or a spare} still accepts a retired recovery key.",
        action: "Name only the current recovery key in its /etc/casemate/pool/recipients.",
    } example { "hosts": [{ "address": "10.0.0.9", "zone": "a", "attested": false, "state": "free", "names_retired_key": true }] }
    RULES_UNCONFIRMED("rules_unconfirmed", Critical, Ticket("NetworkFault", "5m")) {
        summary: "{An HSM} does not have its current network settings.",
        action: "Fix the cause. They are sent again until it has them.",
    } example { "network": { "unconfirmed": { "d": "silent" } } }
    RELAY_FAULT("relay_fault", Critical, Ticket("NetworkFault", "5m")) {
        summary: "{A relay that is in use, or one of its links,} {has a fault, or is unreachable}.",
        action: CHECK_RELAY,
    } example { "network": { "relays": { "a": { "interfaces": 1, "fault": "silent" } } } }
    IDLE_RELAY_FAULT("idle_relay_fault", Warning, Ticket("NetworkFault", "5m")) {
        summary: "{An unused relay, or one of its links,} {has a fault, or is unreachable}.",
        action: CHECK_RELAY,
    } example { "network": { "relays": { "a": { "links": { "eth1": "down" } } } } }
}

/// Adds to the finding's action the command that frees a host by destroying a daemon that was set
/// aside there. With `zone`, only hosts in that zone are considered.
pub(super) fn offer_release(seen: &Observation, zone: Option<char>, finding: &mut Finding) {
    let is_releasable =
        |it: &&HostReport| it.set_aside && !it.drained && zone.is_none_or(|zone| it.zone == zone);
    let host = seen.hosts.iter().flatten().find(is_releasable);
    let Some(HostReport { address, daemon: Some(daemon), .. }) = host else { return };

    let release = Remedy::run(&["pool", "release", &address.to_string(), "--daemon", daemon]);
    finding.action += &format!(
        " Or, if its cluster has all its keys, destroy a daemon that was set aside: `{release}`."
    );
    finding.offers_command = true;
}

/// Advises giving a new configuration to a host that still trusts a former installation CA.
fn advise_configuration(host: &HostReport, finding: &mut Finding) {
    let address = host.address;
    finding.then(Remedy::configure_host(address)).advise(format!(
        "Give {address} the output of `casemate-cloud pool host-config {address}`, and restart it."
    ));
    if host.daemon.is_some() {
        finding.action += " Restart only one host of a cluster at a time.";
    }
}

fn judge(seen: &Observation, found: &mut Findings) {
    if let Some(hosts) = &seen.hosts {
        judge_hosts(seen, hosts, found);
    }
    judge_pool_key(seen, found);
    if let Some(network) = &seen.network {
        judge_network(network, found);
    }
}

fn judge_hosts(seen: &Observation, hosts: &[HostReport], found: &mut Findings) {
    for host in hosts.iter().filter(|it| it.needs_repair()) {
        let HostReport { address, zone, fault, .. } = host;
        let (state, first) = if is_down(host) {
            ("is unreachable from here", "Check it, and the network to it.")
        } else {
            ("has a fault", "Repair it.")
        };
        let finding = found.add(&HOST_FAULT, &[address, &state]);
        finding.because(fault.as_ref()).about(Subject::Host(*address));

        if host.needs_config {
            advise_configuration(host, finding);
        } else {
            finding.then(Remedy::repair_host(*address)).advise(format!(
                "{first} If it is gone for good, replace it in `pool.hosts` with another host in zone {zone}."
            ));
        }
    }

    for (attested, kind) in [(false, "host"), (true, "attested host")] {
        let of_kind = || hosts.iter().filter(|host| host.attested == attested);
        if of_kind().next().is_some() && of_kind().all(|host| host.state != HostState::Free) {
            let members = |zone: &char| of_kind().filter(|host| host.zone == *zone).count();
            let addition = ('a'..='c').min_by_key(members).map(|zone| Remedy::AddHost { zone });
            let finding = found.add(&NO_SPARE_HOST, &[&kind]).about(Subject::SpareHosts);

            let is_outdated_spare =
                |it: &&HostReport| it.needs_config && it.daemon.is_none() && !it.drained;
            if let Some(host) = of_kind().find(is_outdated_spare) {
                advise_configuration(host, finding);
            } else {
                finding.remedy.extend(addition);
                offer_release(seen, None, finding);
            }
        }
    }
}

fn judge_pool_key(seen: &Observation, found: &mut Findings) {
    if seen.lacks_pool_key {
        found.add(&POOL_KEY_UNSET, &[]);
    }

    for host in seen.hosts.iter().flatten().filter(|it| it.state != HostState::Drained) {
        let address = &host.address;
        if let Some(fault) = host.pool_key_fault {
            let effect = match (&host.daemon, fault) {
                (None, _) => "it gets no HSM",
                (Some(_), PoolKeyFault::Missing) => "a thief of the credentials can take its keys",
                (Some(_), PoolKeyFault::Other) => "it trusts other hosts than the pool's",
            };
            found.add(&HOST_POOL_KEY, &[address, &fault.words(), &effect]);
        }
        if host.names_retired_key {
            let finding = found.add(&HOST_NAMES_RETIRED_KEY, &[address]);
            finding.advise(format!("To end that, {NAME_RECOVERY_KEY}."));
        }
    }
}

fn judge_network(network: &NetworkReport, found: &mut Findings) {
    for (daemon, cause) in &network.unconfirmed {
        let finding = found.add(&RULES_UNCONFIRMED, &[daemon]);
        finding.because(Some(cause)).about(Subject::Daemon(daemon.clone()));
    }

    for (zone, RelayReport { address, interfaces, fault, links, .. }) in &network.relays {
        let row = if *interfaces > 0 { &RELAY_FAULT } else { &IDLE_RELAY_FAULT };
        let machine = address.map_or_else(|| "a machine in that zone".into(), |it| it.to_string());
        if fault.is_some() {
            let action = format!(
                "Check `systemctl status casemate-relay` on {machine} and the network to it, or list another relay in `pool.relays`."
            );
            let name = format!("The relay of zone {zone}");
            found
                .add(row, &[&name, &"has a fault, or is unreachable"])
                .because(fault.as_ref())
                .advise(action)
                .about(Subject::Relay(*zone));
        }

        for (link, cause) in links {
            let action = format!("Make sure that {link} is up on {machine}, and has no address.");
            let name = format!("The link {link} in zone {zone}");
            found
                .add(row, &[&name, &"has a fault"])
                .because(Some(cause))
                .advise(action)
                .about(Subject::Relay(*zone));
        }
    }
}
