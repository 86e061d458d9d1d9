//! The `Describe` operations, with their selectors, filters and pages.

use std::collections::BTreeSet;

use casemate_aws_wire::{Error, PageRequest, Result, validate};
use casemate_iam::policy::{Budget, Wildcard};
use serde_json::{Value, json};

use super::request::Request;
use super::resources::Resource as _;
use super::{Ec2, view, vpcs};
use crate::network::{self, NetworkInterface, SecurityGroup, Subnet, Vpc};

/// How a list of views is selected from and returned.
struct Listing {
    /// The response member.
    member: &'static str,
    /// List parameters with the member that each compares. The first member is the unique id.
    selectors: &'static [(&'static str, &'static str)],
    not_found: &'static str,
    /// Members that are also filters: `vpcId` is the filter `vpc-id`.
    members: &'static [&'static str],
    /// Other filters, with the path of their member.
    filters: &'static [(&'static str, &'static str)],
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
    not_found: "InvalidSecurityGroupRuleId.NotFound",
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
    not_found: "InvalidParameterValue",
    members: &["zoneName", "zoneId", "zoneType", "regionName", "groupName", "optInStatus"],
    filters: &[("state", "zoneState")],
};

const REGIONS: Listing = Listing {
    member: "regionInfo",
    selectors: &[("RegionName", "regionName")],
    not_found: "InvalidParameterValue",
    members: &["regionName"],
    filters: &[],
};

/// The values at a dotted path, through lists.
fn values_at(view: &Value, path: &str) -> Vec<String> {
    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    match view {
        Value::Null => Vec::new(),
        Value::Array(items) => items.iter().flat_map(|item| values_at(item, path)).collect(),
        Value::Object(_) => values_at(&view[first], rest),
        Value::String(text) => vec![text.clone()],
        scalar => vec![scalar.to_string()],
    }
}

impl Listing {
    /// The values of `view` that the filter compares, or `None` if there is no such filter.
    fn filter_values(&self, name: &str, view: &Value) -> Option<Vec<String>> {
        if let Some(key) = name.strip_prefix("tag:") {
            let mut tags = view["tagSet"].as_array().into_iter().flatten();
            return Some(values_at(
                tags.find(|tag| tag["key"] == key).unwrap_or_default(),
                "value",
            ));
        }
        let mut named = self.filters.iter().chain(&[("tag-key", "tagSet.key")]);
        let path = named.find(|(filter, _)| *filter == name).map(|(_, path)| path).or_else(|| {
            self.members.iter().find(|member| member.eq_ignore_ascii_case(&name.replace('-', "")))
        });
        Some(values_at(view, path?))
    }

    fn select(&self, request: &Request<'_>, views: impl Iterator<Item = Value>) -> Result<Value> {
        let (params, mut views) = (&request.params, views.collect::<Vec<_>>());
        for (parameter, member) in self.selectors {
            let wanted = BTreeSet::from_iter(params.strings(parameter));
            let is_wanted =
                |view: &Value| view[member].as_str().is_some_and(|id| wanted.contains(id));
            views.retain(|view| wanted.is_empty() || is_wanted(view));
            let found = BTreeSet::from_iter(views.iter().filter_map(|view| view[member].as_str()));
            if let Some(id) = wanted.difference(&found).next() {
                return Err(Error::new(
                    self.not_found,
                    format!("The {parameter} '{id}' does not exist"),
                ));
            }
        }
        let budget = Budget::default();
        for filter in params.structures("Filter") {
            let (name, patterns) = (filter.required("Name")?, filter.strings("Value"));
            validate::length("filter.values", patterns.concat().len(), 0..=8192)?;
            self.filter_values(name, &Value::Null)
                .ok_or_else(|| Error::validation(format!("The filter '{name}' is invalid")))?;
            let patterns: Vec<_> = patterns.into_iter().map(Wildcard::new).collect();
            let matches = |value: &String| patterns.iter().any(|it| it.matches(value, &budget));
            views.retain(|view| {
                budget.spend(16) && self.filter_values(name, view).iter().flatten().any(matches)
            });
            validate::require("filter", !budget.is_exhausted(), "be simpler or have fewer values")?;
        }
        let page = PageRequest::new(params.get("NextToken"), params.parsed("MaxResults")?, 1000)?;
        let (views, token) = page.select(views, |view| view[self.selectors[0].1].to_string());
        Ok(json!({ self.member: views, "nextToken": token }))
    }
}

impl Ec2 {
    pub(super) async fn describe(&self, request: &Request<'_>) -> Result<Value> {
        let (database, scope, region) = (&self.database, &request.scope, request.call.region);
        if request.call.operation == "DescribeVpcAttribute" {
            return vpcs::describe_attribute(request, database).await;
        }
        request.authorize_operation()?;
        match request.call.operation {
            "DescribeVpcs" => {
                VPCS.select(request, database.list(scope).await?.iter().map(view::vpc))
            }
            "DescribeSubnets" => {
                let (subnets, interfaces) =
                    (database.list(scope).await?, database.list(scope).await?);
                SUBNETS.select(request, subnets.iter().map(|it| view::subnet(it, &interfaces)))
            }
            "DescribeSecurityGroups" => {
                GROUPS.select(request, database.list(scope).await?.iter().map(view::group))
            }
            "DescribeSecurityGroupRules" => {
                let groups = database.list::<SecurityGroup>(scope).await?;
                let rules =
                    groups.iter().flat_map(|it| it.rules.iter().map(|rule| view::rule(it, rule)));
                RULES.select(request, rules)
            }
            "DescribeNetworkInterfaces" => {
                let (interfaces, groups) =
                    (database.list(scope).await?, database.list(scope).await?);
                INTERFACES.select(request, interfaces.iter().map(|it| view::interface(it, &groups)))
            }
            "DescribeAvailabilityZones" => ZONES
                .select(request, network::zones(region).iter().map(|it| view::zone(region, it))),
            "DescribeRegions" => {
                let others =
                    self.settings.regions.iter().map(String::as_str).filter(|it| *it != region);
                REGIONS
                    .select(request, others.chain([region]).map(|it| json!({ "regionName": it })))
            }
            other => Err(Error::unknown_operation(other)),
        }
    }
}
