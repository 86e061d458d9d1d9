//! The rules of security groups.

use casemate_aws_wire::{Code, Error, Hidden, Member, Node, Path, Result, input, validate};
use casemate_database::Transaction;
use ipnet::Ipv6Net;
use serde::Serialize;
use serde_json::{Value, json};

use super::input::{List, Nothing, TagSpecification, required};
use super::request::{Request, parse_cidr};
use super::resources::Resource as _;
use super::{groups, view};
use crate::limits::{RULE_TAG_BYTES_PER_GROUP, RULES_PER_DIRECTION};
use crate::network::{Peer, Rule, SecurityGroup, Traffic};

input! {
    struct Range { cidr_ip: Option<String>, description: Option<String> }
    struct Ipv6Range { cidr_ipv6: Option<String>, description: Option<String> }
    struct Described { pub(super) security_group_rule_id: Option<String>, pub(super) description: Option<String> }
    struct Pair { group_id: Option<String>, group_name: Option<String>, description: Option<String> }
    struct Permission {
        ip_protocol: Option<String>,
        from_port: Option<i64>,
        to_port: Option<i64>,
        ip_ranges: List<Range>,
        groups: List<Pair>,
        cidr_ip: Option<String>,
        description: Option<String>,
        ipv6_ranges: List<Ipv6Range>,
        prefix_list_ids: Hidden<List<Nothing>>,
    }
}

/// A request that names a group and some of its rules. The rules are in `IpPermissions`, or in
/// top-level parameters.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Rules {
    #[serde(flatten)]
    group: groups::Named,
    ip_permissions: List<Permission>,
    security_group_rule_id: List<String>,
    pub(super) security_group_rule_description: List<Described>,
    tag_specification: List<TagSpecification>,
    #[serde(flatten)]
    flat: Permission,
}

impl Member for Rules {
    fn read(mut node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        let (group_id, group_name) = (node.take("group_id", path)?, node.take("group_name", path)?);
        Ok(Self {
            group: groups::Named { group_id, group_name },
            ip_permissions: node.take("ip_permissions", path)?,
            security_group_rule_id: node.take("security_group_rule_id", path)?,
            security_group_rule_description: node.take("security_group_rule_description", path)?,
            tag_specification: node.take("tag_specification", path)?,
            flat: Permission::read(node, path)?,
        })
    }
}

pub(super) fn parse_ipv6_block(text: &str) -> Result<Peer> {
    let invalid = || Error::validation(format!("'{text}' is not a valid IPv6 CIDR block."));
    text.parse().ok().map(|block: Ipv6Net| Peer::Ipv6Block(block.trunc())).ok_or_else(invalid)
}

pub(super) fn parse_description(text: Option<&str>) -> Result<Option<String>> {
    validate::length("description", text.map_or(0, str::len), 0..=255)?;
    Ok(text.map(str::to_owned))
}

pub(super) fn parse_traffic(
    protocol: Option<&String>,
    from: Option<i64>,
    to: Option<i64>,
) -> Result<Traffic> {
    let text = required("IpProtocol", protocol)?;
    let name = text.to_ascii_lowercase().replace("all", "-1");
    let invalid = || Error::validation(format!("The value '{text:.64}' of IpProtocol is invalid."));
    let protocol = match view::PROTOCOLS.iter().find(|(known, _)| *known == name) {
        Some((_, number)) => *number,
        None => Some(text.parse().ok().ok_or_else(invalid)?),
    };

    let port = |port: Option<i64>| i32::try_from(port?).ok();
    let ports = port(from).zip(port(to));
    let valid = match protocol {
        Some(Traffic::TCP | Traffic::UDP) => {
            ports.is_some_and(|(from, to)| [0, from, to, 65535].is_sorted())
        }
        Some(Traffic::ICMP_V6) if ports.is_none_or(|it| it == (-1, -1)) => {
            return Ok(Traffic { protocol, ports: None });
        }
        Some(Traffic::ICMP | Traffic::ICMP_V6) => matches!(ports, Some((-1..=255, -1..=255))),
        _ => return Ok(Traffic { protocol, ports: None }),
    };
    validate::require("fromPort, toPort", valid, "be a valid range for the protocol")?;
    Ok(Traffic { protocol, ports })
}

/// Returns one rule for each peer of a permission. `groups` are the groups of the same VPC.
fn parse_permission(
    permission: &Permission,
    groups: &[&SecurityGroup],
    egress: bool,
) -> Result<Vec<Rule>> {
    let traffic =
        parse_traffic(permission.ip_protocol.as_ref(), permission.from_port, permission.to_port)?;

    let ranges = permission.ip_ranges.iter().map(|it| (it.cidr_ip.as_ref(), &it.description));
    let flat = permission.cidr_ip.as_ref().map(|block| (Some(block), &permission.description));
    let mut peers = Vec::new();
    for (block, description) in ranges.chain(flat) {
        peers.push((Peer::Block(parse_cidr(required("CidrIp", block)?)?), description.as_deref()));
    }
    for range in permission.ipv6_ranges.iter() {
        let block = parse_ipv6_block(required("CidrIpv6", range.cidr_ipv6.as_ref())?)?;
        peers.push((block, range.description.as_deref()));
    }
    for pair in permission.groups.iter() {
        let name = required("GroupName", pair.group_id.as_ref().or(pair.group_name.as_ref()))?;
        let group = groups.iter().find(|group| group.id == name || group.name == name);
        let group = group.ok_or_else(|| SecurityGroup::not_found(name))?;
        peers.push((Peer::Group(group.id.clone()), pair.description.as_deref()));
    }

    let rules = peers.into_iter().map(|(peer, description)| {
        Ok(Rule {
            description: parse_description(description)?,
            ..Rule::new(egress, traffic, peer)
        })
    });
    rules.collect()
}

pub(super) async fn requested(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Rules,
    egress: bool,
) -> Result<(SecurityGroup, Vec<Rule>)> {
    let group = groups::target(request, store, &input.group).await?;
    let all = request.groups().await?;
    let peers = Vec::from_iter(all.records().filter(|peer| peer.vpc_id == group.vpc_id));
    let flat = input.flat.ip_protocol.as_ref().map(|_| &input.flat);
    let mut rules = Vec::new();
    for permission in input.ip_permissions.iter().chain(flat) {
        rules.extend(parse_permission(permission, &peers, egress)?);
    }
    Ok((group, rules))
}

pub(super) fn position(group: &SecurityGroup, wanted: &Rule) -> Option<usize> {
    let key = (wanted.egress, wanted.traffic, &wanted.peer);
    group.rules.iter().position(|rule| (rule.egress, rule.traffic, &rule.peer) == key)
}

pub(super) fn missing(code: Code) -> Error {
    Error::new(code, "The rule does not exist in this security group.")
}

pub(super) fn invalid_peer() -> Error {
    Error::validation("A rule's peer must be one IPv4 block, IPv6 block or security group.")
}

/// Stores a group after its rules were added or changed. Fails if the rules exceed the group's
/// limits.
pub(super) async fn save(store: &mut Transaction, group: &SecurityGroup) -> Result<()> {
    let egress = group.rules.iter().filter(|rule| rule.egress).count();
    if egress.max(group.rules.len() - egress) > RULES_PER_DIRECTION {
        let message = format!("A group has at most {RULES_PER_DIRECTION} rules in each direction.");
        return Err(Error::new(Code::RulesPerSecurityGroupLimitExceeded, message));
    }

    let tags = group.rules.iter().flat_map(|rule| &rule.tags);
    if tags.map(|(key, value)| key.len() + value.len()).sum::<usize>() > RULE_TAG_BYTES_PER_GROUP {
        let message =
            format!("The tags of a group's rules have at most {RULE_TAG_BYTES_PER_GROUP} bytes.");
        return Err(Error::new(Code::TagLimitExceeded, message));
    }
    Ok(store.put(group).await?)
}

/// Adds a rule that the group does not have yet, and that the driver can enforce.
pub(super) fn insert(request: &Request<'_>, group: &mut SecurityGroup, rule: Rule) -> Result<()> {
    if let Some(reason) = request.settings.refusal_reason(&rule) {
        return Err(Error::new(Code::InvalidParameterValue, reason));
    }
    if position(group, &rule).is_some() {
        return Err(Error::new(Code::InvalidPermissionDuplicate, "The rule already exists."));
    }
    group.rules.push(rule);
    Ok(())
}

pub(super) async fn authorize<const EGRESS: bool>(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Rules,
) -> Result<Value> {
    let (mut group, rules) = requested(request, store, input, EGRESS).await?;
    let tags = request.with_tags(input.tag_specification.tags())?.authorize_new_rules()?;
    if rules.is_empty() || input.ip_permissions.iter().any(|it| !it.prefix_list_ids.0.is_empty()) {
        return Err(invalid_peer());
    }

    let before = group.rules.len();
    // Stop at one rule over the limit, which is enough for `save` to refuse the request.
    for rule in rules.into_iter().take(RULES_PER_DIRECTION + 1) {
        insert(request, &mut group, Rule { tags: tags.clone(), ..rule })?;
    }
    save(store, &group).await?;

    let added = Vec::from_iter(group.rules[before..].iter().map(|rule| view::rule(&group, rule)));
    Ok(json!({ "return": true, "securityGroupRuleSet": added }))
}

pub(super) async fn revoke<const EGRESS: bool>(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Rules,
) -> Result<()> {
    let (mut group, mut rules) = requested(request, store, input, EGRESS).await?;
    for id in input.security_group_rule_id.iter() {
        let rule = group.rules.iter().find(|rule| rule.id == *id && rule.egress == EGRESS);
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
