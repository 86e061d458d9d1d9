//! Turns security groups into the addresses that may connect to an HSM.

use std::net::Ipv4Addr;

use casemate_sdk::provider::AddressRange;
use ipnet::Ipv4Net;

use super::records::{NetworkInterface, Peer, SecurityGroup};

pub(crate) fn range_of(block: Ipv4Net) -> AddressRange {
    AddressRange { first: block.network().into(), last: block.broadcast().into() }
}

/// Sorts the ranges, and joins those that touch.
fn normalize(mut ranges: Vec<AddressRange>) -> Vec<AddressRange> {
    ranges.sort_unstable();
    ranges.dedup_by(|next, kept| {
        let touches = next.first <= kept.last.saturating_add(1);
        if touches {
            kept.last = kept.last.max(next.last);
        }
        touches
    });
    ranges
}

fn exclude(ranges: &mut Vec<AddressRange>, address: Ipv4Addr) {
    let Some(index) = ranges.iter().position(|it| it.contains(address)) else { return };
    let (AddressRange { first, last }, address) = (ranges[index], address.to_bits());
    let below = (first < address).then(|| AddressRange { first, last: address - 1 });
    let above = (address < last).then(|| AddressRange { first: address + 1, last });
    ranges.splice(index..=index, below.into_iter().chain(above));
}

/// The addresses that the ingress rules of the group `target` allow to connect to an HSM at `hsm`.
/// An address that belongs to one of the VPC's `machines` also needs an egress rule in one of that
/// machine's groups.
pub(crate) fn admitted_sources(
    target: &str,
    hsm: Ipv4Addr,
    groups: &[SecurityGroup],
    machines: &[NetworkInterface],
) -> Vec<AddressRange> {
    let mut ranges = Vec::new();
    for peer in groups.iter().filter(|it| it.id == target).flat_map(|it| it.client_peers(false)) {
        match peer {
            Peer::Block(block) => ranges.push(range_of(block.0)),
            Peer::Ipv6Block(_) => {}
            Peer::Group(id) => {
                let members = machines.iter().filter(|it| it.groups.contains(id));
                ranges.extend(members.map(|it| range_of(it.address.into())));
            }
        }
    }

    // Take out the known machines that no egress rule lets reach the HSM.
    let is_hsm = |peer: &Peer| match peer {
        Peer::Block(block) => block.0.contains(&hsm),
        Peer::Group(id) => id == target,
        Peer::Ipv6Block(_) => false,
    };
    let exits = groups.iter().filter(|it| it.client_peers(true).any(is_hsm));
    let exits = std::collections::BTreeSet::from_iter(exits.map(|it| &it.id));
    let mut ranges = normalize(ranges);
    for machine in machines.iter().filter(|it| !it.groups.iter().any(|id| exits.contains(id))) {
        exclude(&mut ranges, machine.address);
    }
    ranges
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::{AccountId, Region};

    use super::*;
    use crate::network::{Cidr, Rule, Subnet, Traffic, Vpc};

    /// Which of 10.0.0.1 to 10.0.0.5 are admitted. Only the last one has no network interface.
    fn admitted(traffic: Traffic, sources: &[&str]) -> Vec<u8> {
        let vpc = Vpc::new(&AccountId::new(""), &Region::new(""), Cidr::default());
        let peer = |text: &str| {
            Cidr::try_from(text.to_owned()).map_or_else(|_| Peer::Group(text.into()), Peer::Block)
        };
        let egress =
            [("hsms", "hsms"), ("open", "10.0.0.0/8"), ("shut", "10.9.0.0/16"), ("other", "open")];
        let mut groups = egress.map(|(id, to)| SecurityGroup {
            id: id.into(),
            rules: vec![Rule::new(true, Traffic::ALL, peer(to))],
            ..SecurityGroup::new(&vpc, id, id)
        });
        groups[0].rules.extend(sources.iter().map(|it| Rule::new(false, traffic, peer(it))));
        let subnet = Subnet::new(&vpc, "", Cidr::default());
        let at = |last| Ipv4Addr::new(10, 0, 0, last);
        let machines = (1..).zip(egress).map(|(last, (id, _))| {
            NetworkInterface::new(&subnet, at(last), vec![id.into()], String::new())
        });
        let ranges = admitted_sources("hsms", at(99), &groups, &Vec::from_iter(machines));
        (1..=5).filter(|last| ranges.iter().any(|it| it.contains(at(*last)))).collect()
    }

    #[test]
    fn a_source_needs_an_ingress_rule_and_a_known_machine_an_egress_rule() {
        assert_eq!(admitted(Traffic::ALL, &[]), [0; 0]);
        assert_eq!(admitted(Traffic::ALL, &["hsms"]), [1]);
        assert_eq!(admitted(Traffic::ALL, &["open", "shut", "other"]), [2]);
        assert_eq!(admitted(Traffic::ALL, &["0.0.0.0/0", "shut", "10.0.0.4/31"]), [1, 2, 5]);
        assert_eq!(admitted(Traffic::ALL, &["10.0.0.4/31"]), [5]);
        for (protocol, ports) in [(Traffic::UDP, (2223, 2223)), (Traffic::TCP, (2224, 2225))] {
            let traffic = Traffic { protocol: Some(protocol), ports: Some(ports) };
            assert_eq!(admitted(traffic, &["0.0.0.0/0"]), [0; 0]);
        }
    }
}
