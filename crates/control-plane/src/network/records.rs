//! VPCs, subnets, security groups and network interfaces.

use std::net::Ipv4Addr;

use casemate_aws_wire::{Tags, ids};
use casemate_database::Record;
use ipnet::Ipv4Net;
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
    pub account: String,
    /// The region.
    pub region: String,
    /// Its addresses.
    pub cidr: Cidr,
    /// Whether it is the region's default VPC.
    pub is_default: bool,
    /// The DNS and metrics attributes that are switched on. They have no effect.
    pub attributes: Vec<String>,
    /// The customer's tags.
    pub tags: Tags,
}

impl Vpc {
    pub(crate) fn new(account: &str, region: &str, cidr: Cidr) -> Self {
        Self {
            id: ids::hex("vpc-", 17),
            account: account.into(),
            region: region.into(),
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
    pub account: String,
    /// The region.
    pub region: String,
    /// Its VPC.
    pub vpc_id: String,
    /// The availability zone.
    pub zone: String,
    /// Its addresses.
    pub cidr: Cidr,
    /// Whether it is the zone's default subnet.
    pub is_default: bool,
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
    pub account: String,
    /// The region.
    pub region: String,
    /// Its VPC.
    pub vpc_id: String,
    /// Unique within the VPC.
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

    /// It has AWS's port range. An HSM's network interface offers only 2223 of it.
    pub(crate) fn of_cluster(vpc: &Vpc, cluster_id: &str) -> Self {
        let name = format!("cloudhsm-{cluster_id}-sg");
        let group = Self::new(vpc, &name, &format!("HSMs and clients of {cluster_id}"));
        let traffic = Traffic { protocol: Some(Traffic::TCP), ports: Some((2223, 2225)) };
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
    /// Whether it applies to outgoing connections.
    pub egress: bool,
    /// The protocol and ports.
    pub traffic: Traffic,
    /// The other end.
    pub peer: Peer,
    /// The customer's description.
    pub description: Option<String>,
}

impl Rule {
    pub(crate) fn new(egress: bool, traffic: Traffic, peer: Peer) -> Self {
        Self { id: ids::hex("sgr-", 17), egress, traffic, peer, description: None }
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
}

/// The other end of the traffic that a rule allows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Peer {
    /// These addresses.
    Block(Cidr),
    /// The members of this security group.
    Group(String),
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
    pub account: String,
    /// The region.
    pub region: String,
    /// Its VPC.
    pub vpc_id: String,
    /// Its subnet.
    pub subnet_id: String,
    /// The subnet's availability zone.
    pub zone: String,
    /// Its address.
    pub address: Ipv4Addr,
    /// The ids of its security groups.
    pub groups: Vec<String>,
    /// What it is attached to.
    pub description: String,
    /// The customer's tags.
    pub tags: Tags,
}
