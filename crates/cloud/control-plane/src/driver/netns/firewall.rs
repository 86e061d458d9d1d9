//! Translates security groups into nftables rules.

use crate::driver::CLIENT_PORT;
use crate::network::{NetworkInterface, Peer, Rule, SecurityGroup, Traffic};

/// The name of the router's end of an interface's veth pair. It is derived from the interface's
/// address, which is unique within a VPC.
pub(super) fn port_name(interface: &NetworkInterface) -> String {
    format!("eni{:08x}", interface.address.to_bits())
}

/// The chains of an HSM. Whatever a customer's rules allow, only the client port is reachable
/// from the VPC, and nothing passes between the two networks.
pub(super) fn hsm_chains() -> String {
    format!(
        "chain input {{
            type filter hook input priority 0;
            iifname eni0 tcp dport {CLIENT_PORT} accept
            iifname eni0 drop
        }}
        chain forward {{ type filter hook forward priority 0; policy drop; }}"
    )
}

/// The chains of a VPC's router. A new connection must pass its source's egress rules and then its
/// destination's ingress rules.
pub(super) fn router_chains(interfaces: &[NetworkInterface], groups: &[SecurityGroup]) -> String {
    let (mut source_checks, mut egress, mut ingress) =
        (String::new(), String::new(), String::new());
    for interface in interfaces {
        let (port, address) = (port_name(interface), interface.address);
        source_checks += &format!("iifname {port} ip saddr {address} goto leaving\n");

        let own = groups.iter().filter(|group| interface.groups.contains(&group.id));
        for rule in own.flat_map(|group| &group.rules) {
            let Some(peers) = peer_addresses(rule, interfaces) else { continue };
            let traffic = traffic_match(rule.traffic);
            if rule.egress {
                egress += &format!("iifname {port} ip daddr {peers} {traffic} goto arriving\n");
            } else {
                ingress += &format!("oifname {port} ip saddr {peers} {traffic} accept\n");
            }
        }
    }

    format!(
        "chain arriving {{\n{ingress}}}
        chain leaving {{\nct state established,related accept\n{egress}}}
        chain forward {{ type filter hook forward priority 0; policy drop;\n{source_checks}}}
        chain input {{ type filter hook input priority 0; policy drop; }}"
    )
}

/// The addresses of a rule's peer in nftables syntax, or `None` if the peer has no address in the
/// VPC.
fn peer_addresses(rule: &Rule, interfaces: &[NetworkInterface]) -> Option<String> {
    match &rule.peer {
        Peer::Block(cidr) => Some(cidr.0.to_string()),
        Peer::Ipv6Block(_) => None,
        Peer::Group(id) => {
            let members = interfaces.iter().filter(|interface| interface.groups.contains(id));
            let addresses: Vec<_> = members.map(|member| member.address.to_string()).collect();
            (!addresses.is_empty()).then(|| format!("{{ {} }}", addresses.join(", ")))
        }
    }
}

fn traffic_match(traffic: Traffic) -> String {
    match (traffic.protocol, traffic.ports) {
        (None, _) => String::new(),
        (Some(protocol), None | Some((-1, _))) | (Some(protocol @ Traffic::ICMP_V6), _) => {
            format!("meta l4proto {protocol}")
        }
        (Some(Traffic::ICMP), Some((kind, -1))) => format!("icmp type {kind}"),
        (Some(Traffic::ICMP), Some((kind, code))) => format!("icmp type {kind} icmp code {code}"),
        (Some(protocol), Some((from, to))) => {
            format!("meta l4proto {protocol} th dport >= {from} th dport <= {to}")
        }
    }
}
