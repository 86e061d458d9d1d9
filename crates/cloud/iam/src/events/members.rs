//! Converts request parameters and results to the form in which CloudTrail records them: nested
//! JSON whose member names start with a lower-case letter.

use std::collections::BTreeMap;

use casemate_aws_wire::Timestamp;
use serde_json::{Map, Value, json};

/// The members of results that hold credentials or tokens, and are never recorded.
const SECRETS: [&str; 4] = ["SecretAccessKey", "SessionToken", "GrantToken", "ImportToken"];
/// The Query parameters that CloudTrail records as numbers or Booleans instead of strings. A
/// parameter such as `EnableDnsSupport.Value` is listed without `.Value`.
const NOT_TEXT: [&str; 14] = [
    "AmazonProvidedIpv6CidrBlock",
    "DryRun",
    "DurationSeconds",
    "EnableDnsHostnames",
    "EnableDnsSupport",
    "EnableNetworkAddressUsageMetrics",
    "FromPort",
    "MapPublicIpOnLaunch",
    "MaxItems",
    "MaxResults",
    "MaxSessionDuration",
    "OnlyAttached",
    "SetAsDefault",
    "ToPort",
];
/// EC2's list parameters that CloudTrail renames: the name in the request, and the name in the
/// event.
const EC2_LISTS: [(&str, &str); 14] = [
    ("Filter", "filterSet"),
    ("GroupId", "securityGroupIdSet"),
    ("GroupName", "securityGroupSet"),
    ("NetworkInterfaceId", "networkInterfaceIdSet"),
    ("RegionName", "regionSet"),
    ("ResourceId", "resourcesSet"),
    ("SecurityGroupRuleId", "securityGroupRuleIds"),
    ("SubnetId", "subnetSet"),
    ("Tag", "tagSet"),
    ("TagSpecification", "tagSpecificationSet"),
    ("Value", "valueSet"),
    ("VpcId", "vpcSet"),
    ("ZoneId", "availabilityZoneIdSet"),
    ("ZoneName", "availabilityZoneSet"),
];

/// CloudTrail lowers only the first letter, so `AWSAccountId` becomes `aWSAccountId`.
fn lower_first(name: &str) -> String {
    let mut name = name.to_owned();
    name.get_mut(..1).into_iter().for_each(str::make_ascii_lowercase);
    name
}

/// A tree of Query parameters, made by splitting their names at the dots. Numeric parts are list
/// items.
#[derive(Default)]
struct Node<'a> {
    text: Option<&'a str>,
    members: BTreeMap<&'a str, Self>,
    items: BTreeMap<u32, Self>,
}

impl Node<'_> {
    fn value(&self, is_text: bool, ec2: bool) -> Value {
        let Some(text) = self.text else { return self.structure(is_text, ec2, false).into() };
        let typed = || {
            text.parse::<i64>().map(Value::from).or_else(|_| text.parse::<bool>().map(Value::from))
        };
        if is_text { text.into() } else { typed().unwrap_or_else(|_| text.into()) }
    }

    fn structure(&self, is_text: bool, ec2: bool, is_root: bool) -> Map<String, Value> {
        let mut structure = Map::new();
        for (name, node) in &self.members {
            let is_text = is_text && !NOT_TEXT.contains(name);
            if node.text.is_some() || !node.members.is_empty() {
                structure.insert(lower_first(name), node.value(is_text, ec2));
            }

            if node.items.is_empty() {
                continue;
            }

            let item = |item: &Self| match item.text {
                Some(text) if ec2 => json!({ lower_first(name): text }),
                _ => item.value(is_text, ec2),
            };
            let items = Value::from_iter(node.items.values().map(item));
            let renamed = EC2_LISTS.iter().find(|(sent, _)| sent == name).map(|it| it.1.into());
            match *name {
                _ if !ec2 => structure.insert(lower_first(name), items),
                // Inside a `TagSpecification`, the tags are a plain list without the `items`
                // wrapper.
                "Tag" if !is_root => structure.insert("tags".into(), items),
                _ => structure.insert(
                    renamed.unwrap_or_else(|| lower_first(name)),
                    json!({ "items": items }),
                ),
            };
        }
        structure
    }
}

/// Converts flat Query parameters to nested JSON. Pass only parameters that the operation knows,
/// because nothing else bounds the depth of the recursion.
pub(super) fn of_query(parameters: &[(&str, &str)], ec2: bool) -> Map<String, Value> {
    let mut root = Node::default();
    for (name, text) in parameters {
        let parts = name.split('.').filter(|part| *part != "member");
        let leaf = parts.fold(&mut root, |node, part| match part.parse() {
            Ok(index) => node.items.entry(index).or_default(),
            Err(_) => node.members.entry(part).or_default(),
        });
        leaf.text = Some(text);
    }
    root.structure(true, ec2, true)
}

/// Converts an operation's result, and removes its secrets and null members. Returns `None` if no
/// member is left.
pub(super) fn of_result(result: Value) -> Option<Value> {
    Some(respell(result)).filter(|it| it.as_object().is_some_and(|members| !members.is_empty()))
}

fn respell(value: Value) -> Value {
    let member = |(name, value): (String, Value)| {
        let is_time = ["Date", "Timestamp", "ValidTo"].iter().any(|end| name.ends_with(end));
        let time =
            is_time.then(|| serde_json::from_value::<Timestamp>(value.clone()).ok()).flatten();
        let value = time.map_or_else(|| respell(value), |time| time.iso8601().into());
        (!value.is_null() && !SECRETS.contains(&&*name)).then(|| (lower_first(&name), value))
    };

    match value {
        Value::Array(items) => items.into_iter().map(respell).collect(),
        Value::Object(members) => members.into_iter().filter_map(member).collect(),
        plain => plain,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iam_has_plain_lists_and_only_known_members_are_numbers() {
        let sent = [
            ("MaxSessionDuration", "3600"),
            ("RoleName", "7"),
            ("TagKeys.member.10", "b"),
            ("TagKeys.member.2", "a"),
            ("Tags.member.1.Key", "true"),
        ];
        let expected = json!({
            "maxSessionDuration": 3600, "roleName": "7", "tagKeys": ["a", "b"], "tags": [{ "key": "true" }],
        });
        assert_eq!(Value::from(of_query(&sent, false)), expected);
    }

    #[test]
    fn ec2_wraps_its_lists() {
        let sent = [
            ("EnableDnsSupport.Value", "false"),
            ("GroupId", "sg-1"),
            ("GroupId.1", "sg-2"),
            ("IpPermissions.1.FromPort", "22"),
            ("IpPermissions.1.IpRanges.1.CidrIp", "0.0.0.0/0"),
            ("TagSpecification.1.Tag.1.Value", "1"),
        ];
        let ranges = json!({ "items": [{ "cidrIp": "0.0.0.0/0" }] });
        let expected = json!({
            "enableDnsSupport": { "value": false },
            "groupId": "sg-1",
            "securityGroupIdSet": { "items": [{ "groupId": "sg-2" }] },
            "ipPermissions": { "items": [{ "fromPort": 22, "ipRanges": ranges }] },
            "tagSpecificationSet": { "items": [{ "tags": [{ "value": "1" }] }] },
        });
        assert_eq!(Value::from(of_query(&sent, true)), expected);
    }

    #[test]
    fn a_result_loses_its_secrets() {
        let result =
            json!({ "AccessKey": { "SecretAccessKey": "s", "CreateDate": 0.0, "UserName": null } });
        let expected = json!({ "accessKey": { "createDate": "1970-01-01T00:00:00Z" } });
        assert_eq!((of_result(result), of_result(json!({}))), (Some(expected), None));
    }
}
