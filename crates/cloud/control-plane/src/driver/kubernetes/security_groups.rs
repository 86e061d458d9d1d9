//! Translates security groups into the sources of a NetworkPolicy.
//!
//! Pods have no network interface in a VPC. A pod joins one group by a label, which counts only in
//! the namespaces of the group's account.

use serde_json::{Value, json};

use crate::driver::CLIENT_PORT;
use crate::network::{Peer, Rule, SecurityGroup};

const GROUP_LABEL: &str = "casemate/security-group";

/// Why a rule cannot be enforced, if that is so. A rule for an address block would need an
/// `ipBlock`, which would also admit other accounts' pods.
pub(crate) fn refusal_reason(rule: &Rule) -> Option<String> {
    let Peer::Block(block) = &rule.peer else { return None };
    let direction = if rule.egress { "egress rule to" } else { "ingress rule from" };
    (block.0.prefix_len() > 0 && rule.traffic.covers_client_port()).then(|| {
        format!(
            "The {direction} {} cannot be enforced for port {CLIENT_PORT}, because applications \
             run in Kubernetes pods, which have no address in the VPC. Name a security group, or \
             0.0.0.0/0 for all of the account's pods.",
            block.0
        )
    })
}

fn is_anywhere(peer: &Peer) -> bool {
    matches!(peer, Peer::Block(block) if block.0.prefix_len() == 0)
}

/// The selector of the pods that may connect to HSMs in the group `target`, or `None` if no pod
/// may. A pod needs an ingress rule in `target` and an egress rule in its own group. `groups` are
/// all groups of the VPC.
pub(super) fn client_selector(target: &str, groups: &[SecurityGroup]) -> Option<Value> {
    let names = |peer: &Peer, id: &str| matches!(peer, Peer::Group(group) if group == id);
    let hsms = groups.iter().find(|group| group.id == target)?;
    let may_leave = |group: &SecurityGroup| {
        group.client_peers(true).any(|peer| is_anywhere(peer) || names(peer, target))
    };
    let may_enter =
        |group: &SecurityGroup| hsms.client_peers(false).any(|peer| names(peer, &group.id));
    let is_open = hsms.client_peers(false).any(is_anywhere);

    let listed = groups.iter().filter(|&group| {
        if is_open { !may_leave(group) } else { may_leave(group) && may_enter(group) }
    });
    let ids: Vec<_> = listed.map(|group| &group.id).collect();
    if ids.is_empty() {
        return is_open.then(|| json!({}));
    }

    let operator = if is_open { "NotIn" } else { "In" };
    Some(
        json!({ "matchExpressions": [{ "key": GROUP_LABEL, "operator": operator, "values": ids }] }),
    )
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::{AccountId, Region};

    use super::*;
    use crate::network::{Cidr, Traffic, Vpc};

    const HSM_PORTS: Traffic = Traffic { protocol: Some(Traffic::TCP), ports: Some((2223, 2225)) };

    fn rule(egress: bool, traffic: Traffic, peer: &str) -> Rule {
        let block = Cidr::try_from(peer.to_owned());
        Rule::new(egress, traffic, block.map_or_else(|_| Peer::Group(peer.into()), Peer::Block))
    }

    fn group(id: &str, rules: Vec<Rule>) -> SecurityGroup {
        let vpc =
            Vpc::new(&AccountId::new("111122223333"), &Region::new("us-east-1"), Cidr::default());
        SecurityGroup { id: id.into(), rules, ..SecurityGroup::new(&vpc, id, id) }
    }

    /// The selector as text, when the group `hsms` admits `traffic` from `sources`.
    fn selected(traffic: Traffic, sources: &[&str]) -> Option<String> {
        let mut rules: Vec<_> = sources.iter().map(|it| rule(false, traffic, it)).collect();
        rules.push(rule(true, HSM_PORTS, "hsms"));
        let groups = [
            group("hsms", rules),
            group("open", vec![rule(true, Traffic::ALL, "0.0.0.0/0")]),
            group("narrow", vec![rule(true, HSM_PORTS, "hsms")]),
            group("elsewhere", vec![rule(true, HSM_PORTS, "open")]),
            group("block", vec![rule(true, HSM_PORTS, "10.0.0.0/8")]),
        ];
        let selector = client_selector("hsms", &groups)?;
        let expression = &selector["matchExpressions"][0];
        Some(format!("{} {}", expression["operator"], expression["values"]).replace('"', ""))
    }

    #[test]
    fn a_group_needs_the_ingress_rule_and_an_egress_rule() {
        let all = ["hsms", "open", "narrow", "elsewhere", "block"];
        assert_eq!(selected(HSM_PORTS, &all).unwrap(), "In [hsms,open,narrow]");
        assert_eq!(selected(Traffic::ALL, &["open"]).unwrap(), "In [open]");
        assert_eq!(selected(HSM_PORTS, &["0.0.0.0/0"]).unwrap(), "NotIn [elsewhere,block]");
    }

    #[test]
    fn no_pod_is_admitted_without_a_rule_that_applies() {
        let other = |protocol, ports| Traffic { protocol: Some(protocol), ports: Some(ports) };
        assert_eq!(selected(HSM_PORTS, &[]), None);
        assert_eq!(selected(HSM_PORTS, &["10.0.0.0/8", "0.0.0.0/1", "elsewhere"]), None);
        assert_eq!(selected(other(Traffic::UDP, (2223, 2225)), &["0.0.0.0/0"]), None);
        assert_eq!(selected(other(Traffic::TCP, (2224, 2225)), &["0.0.0.0/0"]), None);
        assert_eq!(client_selector("deleted", &[]), None);
    }

    #[test]
    fn only_address_blocks_for_the_client_port_are_refused() {
        let ssh = Traffic { protocol: Some(Traffic::TCP), ports: Some((22, 22)) };
        let refusal = refusal_reason(&rule(true, Traffic::ALL, "10.0.0.0/8")).unwrap();
        assert!(refusal.starts_with("The egress rule to 10.0.0.0/8 "), "{refusal}");
        for (traffic, peer) in [(ssh, "10.0.0.0/8"), (HSM_PORTS, "0.0.0.0/0"), (HSM_PORTS, "sg")] {
            assert_eq!(refusal_reason(&rule(false, traffic, peer)), None);
        }
    }
}
