//! Changes to the existing rules of a security group.

use casemate_aws_wire::{Code, Result, input};
use casemate_database::Transaction;

use super::input::{List, required};
use super::request::{Request, parse_cidr};
use super::resources::Resource as _;
use super::rules::{self, Rules, missing, parse_description};
use crate::network::{Peer, Rule, SecurityGroup};

input! {
    struct Content {
        ip_protocol: Option<String>,
        from_port: Option<i64>,
        to_port: Option<i64>,
        cidr_ipv4: Option<String>,
        cidr_ipv6: Option<String>,
        referenced_group_id: Option<String>,
        prefix_list_id: Option<String>,
        description: Option<String>,
    }
    struct Update { security_group_rule_id: Option<String>, security_group_rule: Option<Content> }
    struct Modify { group_id: Option<String>, security_group_rule: List<Update> }
}

impl Content {
    /// Returns the rule `old` with this content. `is_in_vpc` tells whether a group is in the rule's
    /// VPC, and so may be its peer.
    fn replace(&self, old: Rule, is_in_vpc: impl Fn(&str) -> bool) -> Result<Rule> {
        let peer = match (&self.cidr_ipv4, &self.cidr_ipv6, &self.referenced_group_id) {
            _ if self.prefix_list_id.is_some() => return Err(rules::invalid_peer()),
            (Some(block), None, None) => Peer::Block(parse_cidr(block)?),
            (None, Some(block), None) => rules::parse_ipv6_block(block)?,
            (None, None, Some(id)) if is_in_vpc(id) => Peer::Group(id.clone()),
            (None, None, Some(id)) => return Err(SecurityGroup::not_found(id)),
            _ => return Err(rules::invalid_peer()),
        };
        let traffic =
            rules::parse_traffic(self.ip_protocol.as_ref(), self.from_port, self.to_port)?;
        Ok(Rule {
            traffic,
            peer,
            description: parse_description(self.description.as_deref())?,
            ..old
        })
    }
}

pub(super) async fn modify(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Modify,
) -> Result<()> {
    let mut group: SecurityGroup = request.target(store, input.group_id.as_ref()).await?;
    let all = request.groups().await?;
    let mut changed = Vec::new();

    // Remove all old rules before inserting the new ones, so that two rules can swap their content.
    for update in input.security_group_rule.iter() {
        let id = required("SecurityGroupRuleId", update.security_group_rule_id.as_ref())?;
        let old = request.owned_rule(&mut group.rules, id)?.clone();
        let content = update.security_group_rule.as_ref().ok_or_else(rules::invalid_peer)?;
        let is_in_vpc = |id: &str| all.records().any(|it| it.id == id && it.vpc_id == group.vpc_id);
        changed.push(content.replace(old, is_in_vpc)?);
        group.rules.retain(|rule| rule.id != id);
    }

    required("SecurityGroupRule", changed.first().map(|rule| &rule.id))?;
    changed.into_iter().try_for_each(|rule| rules::insert(request, &mut group, rule))?;
    Ok(store.put(&group).await?)
}

/// Sets the descriptions of rules, which are named by their content or by their ids.
pub(super) async fn describe<const EGRESS: bool>(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Rules,
) -> Result<()> {
    let (mut group, named) = rules::requested(request, store, input, EGRESS).await?;
    if named.is_empty() && input.security_group_rule_description.is_empty() {
        return Err(missing(Code::InvalidPermissionNotFound));
    }

    for rule in named {
        let index = rules::position(&group, &rule)
            .ok_or_else(|| missing(Code::InvalidPermissionNotFound))?;
        group.rules[index].description = rule.description;
    }

    for change in input.security_group_rule_description.iter() {
        let id = required("SecurityGroupRuleId", change.security_group_rule_id.as_ref())?;
        let rule = group.rules.iter_mut().find(|rule| rule.id == id && rule.egress == EGRESS);
        let rule = rule.ok_or_else(|| missing(Code::InvalidSecurityGroupRuleIdNotFound))?;
        rule.description = parse_description(change.description.as_deref())?;
    }
    Ok(store.put(&group).await?)
}
