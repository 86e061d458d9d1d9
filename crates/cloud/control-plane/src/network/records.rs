//! The stored records of VPCs, subnets, security groups and network interfaces.

use std::net::Ipv4Addr;

use casemate_aws_wire::{AccountId, Region, Tags, ids};
use casemate_database::Record;
use casemate_relay::Link;
use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use crate::model::{regional_record, regional_scope};

regional_record!(Vpc, "vpcs");
regional_record!(Subnet, "subnets");
regional_record!(SecurityGroup, "security_groups");
regional_record!(NetworkInterface, "network_interfaces");

/// An IPv4 block without host bits, stored as text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Cidr(pub Ipv4Net);

impl TryFrom<String> for Cidr {
    type Error = ipnet::AddrParseError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(|block: Ipv4Net| Self(block.trunc()))
    }
}

impl From<Cidr> for String {
    fn from(cidr: Cidr) -> Self {
        cidr.0.to_string()
    }
}

impl Cidr {
    /// Whether the blocks have an address in common.
    #[must_use]
    pub fn overlaps(self, other: Ipv4Net) -> bool {
        self.0.contains(&other) || other.contains(&self.0)
    }
}

/// A customer's private network.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Vpc {
    /// `vpc-...`
    pub id: String,
    /// The owning account.
    pub account: AccountId,
    /// The region.
    pub region: Region,
    /// The VPC's address block.
    pub cidr: Cidr,
    /// Whether this is the region's default VPC.
    pub is_default: bool,
    /// The DNS and metrics attributes that are switched on. They have no effect.
    pub attributes: Vec<String>,
    /// The customer's tags.
    pub tags: Tags,
}

impl Vpc {
    pub(crate) fn new(account: &AccountId, region: &Region, cidr: Cidr) -> Self {
        Self {
            id: ids::hex("vpc-", 17),
            account: account.clone(),
            region: region.clone(),
            cidr,
            is_default: false,
            attributes: vec!["enableDnsSupport".into()],
            tags: Tags::new(),
        }
    }
}

/// A part of a VPC in one availability zone.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Subnet {
    /// `subnet-...`
    pub id: String,
    /// The owning account.
    pub account: AccountId,
    /// The region.
    pub region: Region,
    /// The id of the subnet's VPC.
    pub vpc_id: String,
    /// The availability zone.
    pub zone: String,
    /// The subnet's address block.
    pub cidr: Cidr,
    /// Whether this is the zone's default subnet.
    pub is_default: bool,
    /// The relays' link to which the operator has bound the subnet. Only a pool of hosts uses this.
    #[serde(default, rename = "relay_link", skip_serializing_if = "Option::is_none")]
    pub link: Option<Link>,
    /// `MapPublicIpOnLaunch`, which has no effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub maps_public_ip: bool,
    /// The customer's tags.
    pub tags: Tags,
}

impl Subnet {
    pub(crate) fn new(vpc: &Vpc, zone: &str, cidr: Cidr) -> Self {
        Self {
            id: ids::hex("subnet-", 17),
            account: vpc.account.clone(),
            region: vpc.region.clone(),
            vpc_id: vpc.id.clone(),
            zone: zone.into(),
            cidr,
            is_default: false,
            link: None,
            maps_public_ip: false,
            tags: Tags::new(),
        }
    }
}

/// A stateful allow list for network interfaces.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SecurityGroup {
    /// `sg-...`
    pub id: String,
    /// The owning account.
    pub account: AccountId,
    /// The region.
    pub region: Region,
    /// The id of the group's VPC.
    pub vpc_id: String,
    /// The group's name, which is unique within the VPC.
    pub name: String,
    /// The customer's description.
    pub description: String,
    /// The ingress and egress rules.
    pub rules: Vec<Rule>,
    /// The customer's tags.
    pub tags: Tags,
}

impl SecurityGroup {
    /// The name of the group that every VPC has.
    pub const DEFAULT: &str = "default";

    /// A group that allows all egress and no ingress.
    pub(crate) fn new(vpc: &Vpc, name: &str, description: &str) -> Self {
        Self {
            id: ids::hex("sg-", 17),
            account: vpc.account.clone(),
            region: vpc.region.clone(),
            vpc_id: vpc.id.clone(),
            name: name.into(),
            description: description.into(),
            rules: vec![Rule::new(true, Traffic::ALL, Peer::Block(Cidr::default()))],
            tags: Tags::new(),
        }
    }

    /// The peers of the group's egress or ingress rules that cover the HSMs' client port.
    pub(crate) fn client_peers(&self, egress: bool) -> impl Iterator<Item = &Peer> {
        let applies =
            move |rule: &&Rule| rule.egress == egress && rule.traffic.covers_client_port();
        self.rules.iter().filter(applies).map(|rule| &rule.peer)
    }

    /// The group that a new cluster gets, which lets its members reach each other. The rules have
    /// AWS's port range, although an HSM's network interface serves only port 2223.
    pub(crate) fn of_cluster(vpc: &Vpc, cluster_id: &str) -> Self {
        let name = format!("cloudhsm-{cluster_id}-sg");
        let group = Self::new(vpc, &name, &format!("HSMs and clients of {cluster_id}"));
        let traffic = Traffic::HSM_PORTS;
        let rules =
            [false, true].map(|egress| Rule::new(egress, traffic, Peer::Group(group.id.clone())));
        Self { rules: rules.into(), ..group }
    }
}

/// Allows some traffic from or to one peer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Rule {
    /// `sgr-...`
    pub id: String,
    /// Whether the rule applies to outgoing connections.
    pub egress: bool,
    /// The protocol and ports.
    pub traffic: Traffic,
    /// The other end.
    pub peer: Peer,
    /// The customer's description.
    pub description: Option<String>,
    /// The customer's tags.
    #[serde(default, skip_serializing_if = "Tags::is_empty")]
    pub tags: Tags,
}

impl Rule {
    pub(crate) fn new(egress: bool, traffic: Traffic, peer: Peer) -> Self {
        Self {
            id: ids::hex("sgr-", 17),
            egress,
            traffic,
            peer,
            description: None,
            tags: Tags::new(),
        }
    }
}

/// The packets that a rule selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Traffic {
    /// The IP protocol number, or `None` for all protocols.
    pub protocol: Option<u8>,
    /// The first and last port. For ICMP the type and code, where -1 is any.
    pub ports: Option<(i32, i32)>,
}

impl Traffic {
    /// Every packet.
    pub const ALL: Self = Self { protocol: None, ports: None };
    /// The protocol number of ICMP.
    pub const ICMP: u8 = 1;
    /// The protocol number of TCP.
    pub const TCP: u8 = 6;
    /// The protocol number of UDP.
    pub const UDP: u8 = 17;
    /// The protocol number of ICMPv6.
    pub const ICMP_V6: u8 = 58;
    /// AWS's port range for CloudHSM.
    pub(crate) const HSM_PORTS: Self =
        Self { protocol: Some(Self::TCP), ports: Some((2223, 2225)) };

    pub(crate) fn covers_client_port(self) -> bool {
        self.protocol.is_none_or(|protocol| protocol == Self::TCP)
            && self.ports.is_none_or(|(from, to)| (from..=to).contains(&2223))
    }
}

/// The other end of the traffic that a rule allows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredPeer", into = "StoredPeer")]
pub enum Peer {
    /// These addresses.
    Block(Cidr),
    /// The members of this security group.
    Group(String),
    /// An IPv6 block. It matches no traffic, because nothing in a VPC has an IPv6 address.
    Ipv6Block(Ipv6Net),
}

/// The stored form of [`Peer`]. An IPv6 block is stored in place of a group's id, so that release
/// 0.6 reads it as a group without members.
#[derive(Serialize, Deserialize)]
enum StoredPeer {
    Block(Cidr),
    Group(String),
}

impl From<StoredPeer> for Peer {
    fn from(peer: StoredPeer) -> Self {
        match peer {
            StoredPeer::Block(block) => Self::Block(block),
            StoredPeer::Group(id) => id.parse().map_or(Self::Group(id), Self::Ipv6Block),
        }
    }
}

impl From<Peer> for StoredPeer {
    fn from(peer: Peer) -> Self {
        match peer {
            Peer::Block(block) => Self::Block(block),
            Peer::Group(id) => Self::Group(id),
            Peer::Ipv6Block(block) => Self::Group(block.to_string()),
        }
    }
}

impl Peer {
    pub(crate) fn group(&self) -> Option<&String> {
        if let Self::Group(id) = self { Some(id) } else { None }
    }
}

/// An elastic network interface (ENI): an address in a customer's subnet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NetworkInterface {
    /// `eni-...`
    pub id: String,
    /// The owning account.
    pub account: AccountId,
    /// The region.
    pub region: Region,
    /// The id of the interface's VPC.
    pub vpc_id: String,
    /// The id of the interface's subnet.
    pub subnet_id: String,
    /// The subnet's availability zone.
    pub zone: String,
    /// The interface's address.
    pub address: Ipv4Addr,
    /// The ids of the interface's security groups.
    pub groups: Vec<String>,
    /// A description, such as what the interface is attached to.
    pub description: String,
    /// Whether the customer created the interface for a machine of their own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_customers: bool,
    /// The `ClientToken` of the `CreateNetworkInterface` call that created the interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_token: Option<String>,
    /// The customer's tags.
    pub tags: Tags,
}

impl NetworkInterface {
    pub(crate) fn new(
        subnet: &Subnet,
        address: Ipv4Addr,
        groups: Vec<String>,
        description: String,
    ) -> Self {
        Self {
            id: ids::hex("eni-", 17),
            account: subnet.account.clone(),
            region: subnet.region.clone(),
            vpc_id: subnet.vpc_id.clone(),
            subnet_id: subnet.id.clone(),
            zone: subnet.zone.clone(),
            address,
            groups,
            description,
            is_customers: false,
            client_token: None,
            tags: Tags::new(),
        }
    }
}
