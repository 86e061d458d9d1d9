//! Whether a pool's security groups and relays are in force.

use casemate_control_plane::driver::RelayReport;

use super::finding::{Findings, Severity, Subject};
use super::observation::Observation;

pub(super) fn judge(seen: &Observation, found: &mut Findings) {
    let Some(network) = &seen.network else { return };
    if !network.enforced && !seen.groups_switched_off {
        let summary = "Security groups are not enforced, so any address reaches every HSM.";
        let action = "Have the customers add their rules, and set `pool.security_groups = true`. If \
            your network filters instead, set it to false.";
        found.add(Severity::Warning, summary, None, action);
    }
    for (daemon, cause) in &network.unconfirmed {
        let summary = format!("{daemon} does not have its current network settings.");
        found
            .add(
                Severity::Critical,
                summary,
                Some(cause),
                "Fix the cause. They are sent again until it has them.",
            )
            .about(Subject::Daemon(daemon.clone()));
    }
    for (zone, RelayReport { address, interfaces, fault, links }) in &network.relays {
        let severity = if *interfaces > 0 { Severity::Critical } else { Severity::Warning };
        let machine = address.map_or_else(|| "a machine in that zone".into(), |it| it.to_string());
        if fault.is_some() {
            let action = format!(
                "Check `systemctl status casemate-relay` on {machine}, or list another relay in `pool.relays`."
            );
            found.add(
                severity,
                format!("The relay of zone {zone} has a fault."),
                fault.as_ref(),
                action,
            );
        }
        for (link, cause) in links {
            let action = format!("Make sure that {link} is up on {machine}, and has no address.");
            found.add(
                severity,
                format!("The link {link} in zone {zone} has a fault."),
                Some(cause),
                action,
            );
        }
    }
}

pub(super) fn rows(seen: &Observation, row: &mut impl FnMut(&str, String)) {
    if let Some(enforced) =
        seen.network.as_ref().map(|it| it.enforced).or(seen.security_groups_enforced)
    {
        row("security groups", if enforced { "enforced" } else { "not enforced" }.into());
    }
    for (zone, relay) in seen.network.iter().flat_map(|it| &it.relays) {
        let state = if relay.fault.is_none() && relay.links.is_empty() { "ok" } else { "failing" };
        row(
            &format!("relay in zone {zone}"),
            format!("{state}; network interfaces: {}", relay.interfaces),
        );
    }
}
