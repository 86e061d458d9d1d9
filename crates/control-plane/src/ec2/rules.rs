//! The rules of security groups.

use casemate_aws_wire::{Code, Error, Params, Result, validate};
use casemate_database::Transaction;
use serde_json::{Value, json};

use super::request::{Request, parse_cidr};
use super::resources::Resource as _;
use super::{groups, view};
use crate::limits::RULES_PER_DIRECTION;
use crate::network::{Peer, Rule, SecurityGroup, Traffic};

fn parse_traffic(permission: &Params) -> Result<Traffic> {
    let name = permission.required("IpProtocol")?.to_ascii_lowercase().replace("all", "-1");
    let protocol = match view::PROTOCOLS.iter().find(|(known, _)| *known == name) {
        Some((_, number)) => *number,
        None => permission.parsed("IpProtocol")?,
    };
    let ports: Option<(i32, i32)> =
        permission.parsed("FromPort")?.zip(permission.parsed("ToPort")?);
    let valid = match protocol {
        Some(Traffic::TCP | Traffic::UDP) => {
            ports.is_some_and(|(from, to)| [0, from, to, 65535].is_sorted())
        }
        Some(Traffic::ICMP) => matches!(ports, Some((-1..=255, -1..=255))),
        _ => return Ok(Traffic { protocol, ports: None }),
    };
    validate::require("fromPort, toPort", valid, "be a valid range for the protocol")?;
    Ok(Traffic { protocol, ports })
}

/// One rule for each peer of a permission. `groups` are those of the same VPC.
fn parse_permission(
    permission: &Params,
    groups: &[&SecurityGroup],
    egress: bool,
) -> Result<Vec<Rule>> {
    let traffic = parse_traffic(permission)?;
    let (ranges, pairs) = (permission.structures("IpRanges"), permission.structures("Groups"));
    let flat = permission.get("CidrIp").map(|_| permission);
    let mut peers = Vec::new();
    for range in ranges.iter().chain(flat) {
        peers.push((Peer::Block(parse_cidr(range.required("CidrIp")?)?), range.get("Description")));
    }
    for pair in &pairs {
        let name = pair.required("GroupId").or_else(|_| pair.required("GroupName"))?;
        let group = groups.iter().find(|group| group.id == name || group.name == name);
        let group = group.ok_or_else(|| SecurityGroup::not_found(name))?;
        peers.push((Peer::Group(group.id.clone()), pair.get("Description")));
    }
    let rules = peers.into_iter().map(|(peer, description)| {
        validate::length("description", description.map_or(0, str::len), 0..=255)?;
        Ok(Rule { description: description.map(str::to_owned), ..Rule::new(egress, traffic, peer) })
    });
    rules.collect()
}

/// The group and the rules that the request describes, in `IpPermissions` or in flat parameters.
async fn requested(
    request: &Request<'_>,
    store: &mut Transaction,
    egress: bool,
) -> Result<(SecurityGroup, Vec<Rule>)> {
    let group = groups::target(request, store).await?;
    let all = request.groups().await?;
    let peers = Vec::from_iter(all.records().filter(|peer| peer.vpc_id == group.vpc_id));
    let flat = request.params.get("IpProtocol").map(|_| &request.params);
    let mut rules = Vec::new();
    for permission in request.params.structures("IpPermissions").iter().chain(flat) {
        rules.extend(parse_permission(permission, &peers, egress)?);
    }
    Ok((group, rules))
}

fn position(group: &SecurityGroup, wanted: &Rule) -> Option<usize> {
    let key = (wanted.egress, wanted.traffic, &wanted.peer);
    group.rules.iter().position(|rule| (rule.egress, rule.traffic, &rule.peer) == key)
}

pub(super) async fn authorize<const EGRESS: bool>(
    request: &Request<'_>,
    store: &mut Transaction,
) -> Result<Value> {
    let (mut group, rules) = requested(request, store, EGRESS).await?;
    let unsupported = request.params.structures("IpPermissions").iter().any(|permission| {
        ["Ipv6Ranges", "PrefixListIds"].iter().any(|list| !permission.structures(list).is_empty())
    });
    if rules.is_empty() || unsupported {
        return Err(Error::validation("A rule's peer must be an IPv4 block or a security group."));
    }
    if let Some(reason) = rules.iter().find_map(|rule| request.settings.objection(rule)) {
        return Err(Error::new(Code::InvalidParameterValue, reason));
    }
    let added: Vec<_> = rules.iter().map(|rule| view::rule(&group, rule)).collect();
    for rule in rules {
        if position(&group, &rule).is_some() {
            return Err(Error::new(Code::InvalidPermissionDuplicate, "The rule already exists."));
        }
        group.rules.push(rule);
    }
    if group.rules.iter().filter(|rule| rule.egress == EGRESS).count() > RULES_PER_DIRECTION {
        let message = format!("A group has at most {RULES_PER_DIRECTION} rules in each direction.");
        return Err(Error::new(Code::RulesPerSecurityGroupLimitExceeded, message));
    }
    store.put(&group).await?;
    Ok(json!({ "return": true, "securityGroupRuleSet": added }))
}

pub(super) async fn revoke<const EGRESS: bool>(
    request: &Request<'_>,
    store: &mut Transaction,
) -> Result<()> {
    let (mut group, mut rules) = requested(request, store, EGRESS).await?;
    let missing = |code| Error::new(code, "The rule does not exist in this security group.");
    for id in request.params.strings("SecurityGroupRuleId") {
        let rule = group.rules.iter().find(|rule| rule.id == id && rule.egress == EGRESS);
        rules.push(rule.ok_or_else(|| missing(Code::InvalidSecurityGroupRuleIdNotFound))?.clone());
    }
    if rules.is_empty() {
        return Err(missing(Code::InvalidPermissionNotFound));
    }
    for rule in rules {
        let index =
            position(&group, &rule).ok_or_else(|| missing(Code::InvalidPermissionNotFound))?;
        group.rules.remove(index);
    }
    Ok(store.put(&group).await?)
}
