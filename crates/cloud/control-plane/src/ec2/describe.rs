//! The `Describe` operations.

use casemate_aws_wire::{Code, Result, input};
use serde_json::{Value, json};

use super::input::{Filter, List};
use super::listing::{Item, Listing, Selection};
use super::request::Request;
use super::resources::Resource as _;
use super::view;
use crate::network::{self, NetworkInterface, Rule, SecurityGroup, Subnet, Vpc};

/// Declares the input of each operation. The selectors must be in the same order as in the
/// operation's [`Listing`].
macro_rules! inputs {
    ($($name:ident { $($selector:ident),* })*) => {$(
        input! {
            struct $name {
                $($selector: List<String>,)*
                filter: List<Filter>,
                next_token: Option<String>,
                max_results: Option<i64>,
            }
        }

        impl $name {
            fn selection(&self) -> Selection<'_> {
                Selection {
                    selected: vec![$(&*self.$selector),*],
                    filters: &self.filter,
                    next_token: self.next_token.as_deref(),
                    max_results: self.max_results,
                }
            }
        }
    )*};
}

inputs! {
    Vpcs { vpc_id }
    Subnets { subnet_id }
    Groups { group_id, group_name }
    Rules { security_group_rule_id }
    Interfaces { network_interface_id }
    Zones { zone_name, zone_id }
    Regions { region_name }
}

const VPCS: Listing = Listing {
    member: "vpcSet",
    selectors: &[("VpcId", "vpcId")],
    not_found: Vpc::NOT_FOUND,
    members: &["vpcId", "ownerId", "state", "cidrBlock", "isDefault"],
    filters: &[("cidr", "cidrBlock"), ("cidr-block-association.cidr-block", "cidrBlock")],
};

const SUBNETS: Listing = Listing {
    member: "subnetSet",
    selectors: &[("SubnetId", "subnetId")],
    not_found: Subnet::NOT_FOUND,
    members: &[
        "subnetId",
        "subnetArn",
        "vpcId",
        "ownerId",
        "state",
        "cidrBlock",
        "availabilityZone",
        "availabilityZoneId",
        "defaultForAz",
    ],
    filters: &[("cidr", "cidrBlock")],
};

const GROUPS: Listing = Listing {
    member: "securityGroupInfo",
    selectors: &[("GroupId", "groupId"), ("GroupName", "groupName")],
    not_found: SecurityGroup::NOT_FOUND,
    members: &["groupId", "groupName", "vpcId", "ownerId"],
    filters: &[
        ("description", "groupDescription"),
        ("ip-permission.cidr", "ipPermissions.ipRanges.cidrIp"),
        ("ip-permission.from-port", "ipPermissions.fromPort"),
        ("ip-permission.to-port", "ipPermissions.toPort"),
        ("ip-permission.group-id", "ipPermissions.groups.groupId"),
        ("egress.ip-permission.group-id", "ipPermissionsEgress.groups.groupId"),
    ],
};

const RULES: Listing = Listing {
    member: "securityGroupRuleSet",
    selectors: &[("SecurityGroupRuleId", "securityGroupRuleId")],
    not_found: Code::InvalidSecurityGroupRuleIdNotFound,
    members: &["securityGroupRuleId", "groupId"],
    filters: &[],
};

const INTERFACES: Listing = Listing {
    member: "networkInterfaceSet",
    selectors: &[("NetworkInterfaceId", "networkInterfaceId")],
    not_found: NetworkInterface::NOT_FOUND,
    members: &[
        "networkInterfaceId",
        "vpcId",
        "subnetId",
        "ownerId",
        "availabilityZone",
        "description",
        "privateIpAddress",
        "interfaceType",
        "requesterManaged",
        "status",
    ],
    filters: &[
        ("group-id", "groupSet.groupId"),
        ("group-name", "groupSet.groupName"),
        ("addresses.private-ip-address", "privateIpAddress"),
    ],
};

const ZONES: Listing = Listing {
    member: "availabilityZoneInfo",
    selectors: &[("ZoneName", "zoneName"), ("ZoneId", "zoneId")],
    not_found: Code::InvalidParameterValue,
    members: &["zoneName", "zoneId", "zoneType", "regionName", "groupName", "optInStatus"],
    filters: &[("state", "zoneState")],
};

const REGIONS: Listing = Listing {
    member: "regionInfo",
    selectors: &[("RegionName", "regionName")],
    not_found: Code::InvalidParameterValue,
    members: &["regionName"],
    filters: &[],
};

impl Item for (&Subnet, &[NetworkInterface]) {
    fn key(&self) -> (&str, &str) {
        (&self.0.id, "")
    }

    fn member(&self, name: &str) -> Option<&str> {
        match name {
            "subnetId" => Some(&self.0.id),
            "vpcId" => Some(&self.0.vpc_id),
            "availabilityZone" => Some(&self.0.zone),
            _ => None,
        }
    }

    fn view(&self) -> Value {
        view::subnet(self.0, self.1)
    }
}

impl Item for &SecurityGroup {
    fn key(&self) -> (&str, &str) {
        (&self.id, "")
    }

    fn member(&self, name: &str) -> Option<&str> {
        match name {
            "groupId" => Some(&self.id),
            "groupName" => Some(&self.name),
            "vpcId" => Some(&self.vpc_id),
            _ => None,
        }
    }

    fn view(&self) -> Value {
        view::group(self)
    }
}

impl Item for (&SecurityGroup, &Rule) {
    fn key(&self) -> (&str, &str) {
        (&self.0.id, &self.1.id)
    }

    fn member(&self, name: &str) -> Option<&str> {
        match name {
            "securityGroupRuleId" => Some(&self.1.id),
            "groupId" => Some(&self.0.id),
            _ => None,
        }
    }

    fn view(&self) -> Value {
        view::rule(self.0, self.1)
    }
}

pub(super) async fn vpcs(request: &Request<'_>, input: &Vpcs) -> Result<Value> {
    request.authorize_operation()?;
    let vpcs = request.database.list(&request.scope).await?;
    VPCS.select_views(&input.selection(), vpcs.iter().map(view::vpc))
}

pub(super) async fn subnets(request: &Request<'_>, input: &Subnets) -> Result<Value> {
    request.authorize_operation()?;
    let subnets = request.subnets().await?;
    let interfaces = request.database.list(&request.scope).await?;
    let items = Vec::from_iter(subnets.records().map(|subnet| (subnet, &interfaces[..])));
    SUBNETS.select(&input.selection(), &items)
}

pub(super) async fn groups(request: &Request<'_>, input: &Groups) -> Result<Value> {
    request.authorize_operation()?;
    let groups = request.groups().await?;
    GROUPS.select(&input.selection(), &Vec::from_iter(groups.records()))
}

pub(super) async fn rules(request: &Request<'_>, input: &Rules) -> Result<Value> {
    request.authorize_operation()?;
    let groups = request.groups().await?;
    let rules = groups.records().flat_map(|it| it.rules.iter().map(move |rule| (it, rule)));
    RULES.select(&input.selection(), &Vec::from_iter(rules))
}

pub(super) async fn interfaces(request: &Request<'_>, input: &Interfaces) -> Result<Value> {
    request.authorize_operation()?;
    let interfaces = request.database.list(&request.scope).await?;
    let groups = request.groups().await?;
    let views = interfaces.iter().map(|interface| view::interface(interface, &groups));
    INTERFACES.select_views(&input.selection(), views)
}

pub(super) async fn zones(request: &Request<'_>, input: &Zones) -> Result<Value> {
    request.authorize_operation()?;
    let region = request.call.region;
    ZONES.select_views(
        &input.selection(),
        network::zones(region).iter().map(|it| view::zone(region, it)),
    )
}

pub(super) async fn regions(request: &Request<'_>, input: &Regions) -> Result<Value> {
    request.authorize_operation()?;
    let own = request.call.region;
    let others = request.settings.regions.iter().filter(|it| *it != own);
    REGIONS
        .select_views(&input.selection(), others.chain([own]).map(|it| json!({ "regionName": it })))
}
