//! Converts network records to the shapes that the EC2 API returns.

use std::collections::BTreeSet;

use casemate_aws_wire::{Region, Tags};
use casemate_database::Sorted;
use serde_json::{Value, json};

use crate::network::{NetworkInterface, Peer, Rule, SecurityGroup, Subnet, Traffic, Vpc};

pub(super) const PROTOCOLS: [(&str, Option<u8>); 5] = [
    ("-1", None),
    ("icmp", Some(Traffic::ICMP)),
    ("icmpv6", Some(Traffic::ICMP_V6)),
    ("tcp", Some(Traffic::TCP)),
    ("udp", Some(Traffic::UDP)),
];

pub(super) fn tags(tags: &Tags) -> Vec<Value> {
    tags.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect()
}

/// `us-east-1b` has the id `us-east-1-az2`.
pub(super) fn zone_id(zone: &str) -> String {
    let mut region = zone.to_owned();
    let number = region.pop().and_then(|letter| letter.to_digit(36)).unwrap_or_default();
    format!("{region}-az{}", number.saturating_sub(9))
}

pub(super) fn zone(region: &Region, zone: &str) -> Value {
    json!({
        "zoneName": zone,
        "zoneId": zone_id(zone),
        "zoneState": "available",
        "zoneType": "availability-zone",
        "regionName": region,
        "groupName": region,
        "optInStatus": "opt-in-not-required",
    })
}

pub(super) fn vpc(vpc: &Vpc) -> Value {
    json!({
        "vpcId": vpc.id,
        "ownerId": vpc.account,
        "state": "available",
        "cidrBlock": vpc.cidr,
        "cidrBlockAssociationSet": [{
            "associationId": vpc.id.replace("vpc-", "vpc-cidr-assoc-"),
            "cidrBlock": vpc.cidr,
            "cidrBlockState": { "state": "associated" },
        }],
        "instanceTenancy": "default",
        "isDefault": vpc.is_default,
        "tagSet": tags(&vpc.tags),
    })
}

pub(super) fn subnet(subnet: &Subnet, interfaces: &[NetworkInterface]) -> Value {
    let used = interfaces.iter().filter(|interface| interface.subnet_id == subnet.id).count();
    let usable = crate::network::usable_addresses(&subnet.id, subnet.cidr.0).count();
    json!({
        "subnetId": subnet.id,
        "subnetArn": format!("arn:aws:ec2:{}:{}:subnet/{}", subnet.region, subnet.account, subnet.id),
        "ownerId": subnet.account,
        "vpcId": subnet.vpc_id,
        "state": "available",
        "cidrBlock": subnet.cidr,
        "availabilityZone": subnet.zone,
        "availabilityZoneId": zone_id(&subnet.zone),
        "availableIpAddressCount": usable.saturating_sub(used),
        "defaultForAz": subnet.is_default,
        "mapPublicIpOnLaunch": subnet.maps_public_ip,
        "tagSet": tags(&subnet.tags),
    })
}

fn protocol(traffic: Traffic) -> String {
    match PROTOCOLS.iter().find(|(_, number)| *number == traffic.protocol) {
        Some((name, _)) => (*name).into(),
        None => traffic.protocol.unwrap_or_default().to_string(),
    }
}

/// A group's egress or ingress rules as `IpPermissions`. The rules for the same protocol and ports
/// form one permission.
fn permissions(group: &SecurityGroup, egress: bool) -> Vec<Value> {
    let rules = || group.rules.iter().filter(move |rule| rule.egress == egress);
    let permission = |traffic: Traffic| {
        let (mut ranges, mut ipv6_ranges, mut groups) = (Vec::new(), Vec::new(), Vec::new());
        for Rule { peer, description, .. } in rules().filter(|rule| rule.traffic == traffic) {
            match peer {
                Peer::Block(cidr) => {
                    ranges.push(json!({ "cidrIp": cidr, "description": description }));
                }
                Peer::Ipv6Block(block) => {
                    ipv6_ranges
                        .push(json!({ "cidrIpv6": block.to_string(), "description": description }));
                }
                Peer::Group(id) => groups.push(
                    json!({ "groupId": id, "userId": group.account, "description": description }),
                ),
            }
        }

        let any_type = (traffic.protocol == Some(Traffic::ICMP_V6)).then_some((-1, -1));
        let (from, to) = traffic.ports.or(any_type).unzip();
        json!({
            "ipProtocol": protocol(traffic),
            "fromPort": from,
            "toPort": to,
            "ipRanges": ranges,
            "ipv6Ranges": ipv6_ranges,
            "groups": groups,
        })
    };

    BTreeSet::from_iter(rules().map(|rule| rule.traffic))
        .into_iter()
        .map(permission)
        .collect()
}

pub(super) fn group(group: &SecurityGroup) -> Value {
    json!({
        "groupId": group.id,
        "groupName": group.name,
        "groupDescription": group.description,
        "ownerId": group.account,
        "vpcId": group.vpc_id,
        "ipPermissions": permissions(group, false),
        "ipPermissionsEgress": permissions(group, true),
        "tagSet": tags(&group.tags),
    })
}

pub(super) fn rule(group: &SecurityGroup, rule: &Rule) -> Value {
    let (from, to) = rule.traffic.ports.unwrap_or((-1, -1));
    let (member, peer) = match &rule.peer {
        Peer::Block(cidr) => ("cidrIpv4", json!(cidr)),
        Peer::Ipv6Block(block) => ("cidrIpv6", json!(block.to_string())),
        Peer::Group(id) => {
            ("referencedGroupInfo", json!({ "groupId": id, "userId": group.account }))
        }
    };
    json!({
        "securityGroupRuleId": rule.id,
        "groupId": group.id,
        "groupOwnerId": group.account,
        "isEgress": rule.egress,
        "ipProtocol": protocol(rule.traffic),
        "fromPort": from,
        "toPort": to,
        member: peer,
        "description": rule.description,
        "tagSet": tags(&rule.tags),
    })
}

pub(super) fn interface(interface: &NetworkInterface, groups: &Sorted<SecurityGroup>) -> Value {
    let own = groups.records().filter(|group| interface.groups.contains(&group.id));
    let own: Vec<_> =
        own.map(|group| json!({ "groupId": group.id, "groupName": group.name })).collect();
    json!({
        "networkInterfaceId": interface.id,
        "ownerId": interface.account,
        "vpcId": interface.vpc_id,
        "subnetId": interface.subnet_id,
        "availabilityZone": interface.zone,
        "description": interface.description,
        "privateIpAddress": interface.address,
        "privateIpAddressesSet": [{ "privateIpAddress": interface.address, "primary": true }],
        "groupSet": own,
        "interfaceType": "interface",
        "requesterManaged": !interface.is_customers,
        "sourceDestCheck": true,
        "status": if interface.is_customers { "available" } else { "in-use" },
        "tagSet": tags(&interface.tags),
    })
}
