//! The operations that create, modify and delete VPCs.

use casemate_aws_wire::{Code, Error, Result, input};
use casemate_database::{Transaction, together};
use casemate_iam::Quota;
use serde_json::{Value, json};

use super::input::{List, Nothing, TagSpecification, required};
use super::request::{Request, new_block, require_unused};
use super::view;
use crate::network::{self, Cidr, SecurityGroup, Vpc};
use crate::settings::ApiSettings;

const ATTRIBUTES: [&str; 3] =
    ["enableDnsSupport", "enableDnsHostnames", "enableNetworkAddressUsageMetrics"];

input! {
    struct Create {
        cidr_block: Option<String>,
        ipv6_cidr_block: Option<String>,
        amazon_provided_ipv6_cidr_block: Option<bool>,
        tag_specification: List<TagSpecification>,
    }
    struct Named { vpc_id: Option<String> }
    struct DescribeAttribute { vpc_id: Option<String>, attribute: Option<String> }
    struct Switch { value: Option<bool> }
    struct ModifyAttribute {
        vpc_id: Option<String>,
        enable_dns_support: Option<Switch>,
        enable_dns_hostnames: Option<Switch>,
        enable_network_address_usage_metrics: Option<Switch>,
    }
}

fn check_routable(cidr: Cidr, settings: &ApiSettings) -> Result<()> {
    let reserved = matches!(cidr.0.addr().octets(), [0 | 127 | 224..=255, ..] | [169, 254, ..]);
    // A VPC must not overlap the provider's network, because an HSM has a route to both.
    if reserved || (settings.private_networks && cidr.overlaps(settings.provider_network)) {
        return Err(Error::new(
            Code::InvalidVpcRange,
            format!("The block {} is reserved.", cidr.0),
        ));
    }
    Ok(())
}

pub(super) async fn create(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Create,
) -> Result<Value> {
    let tags = request.with_tags(input.tag_specification.tags())?.authorize_new::<Vpc>()?;
    let wants_ipv6 =
        input.ipv6_cidr_block.is_some() || input.amazon_provided_ipv6_cidr_block == Some(true);
    let cidr = new_block(input.cidr_block.as_ref(), wants_ipv6, Code::InvalidVpcRange)?;
    let vpc = Vpc { tags, ..Vpc::new(&request.call.caller.account, request.call.region, cidr) };
    network::create_vpc(store, &vpc)?;
    check_created(request, store, &vpc).await
}

pub(super) async fn create_default(
    request: &Request<'_>,
    store: &mut Transaction,
    _: &Nothing,
) -> Result<Value> {
    request.authorize_new::<Vpc>()?;
    let vpc = network::create_default_vpc(store, &request.call.caller.account, request.call.region);
    let exists = || Error::new(Code::DefaultVpcAlreadyExists, "The region has a default VPC.");
    let vpc = vpc.await?.ok_or_else(exists)?;
    check_created(request, store, &vpc).await
}

async fn check_created(request: &Request<'_>, store: &mut Transaction, vpc: &Vpc) -> Result<Value> {
    check_routable(vpc.cidr, request.settings)?;
    let quota = request.call.caller.quota(Quota::Vpcs, request.settings.quotas.vpcs);
    if store.count::<Vpc>(&request.scope).await? > quota {
        return Err(Error::new(
            Code::VpcLimitExceeded,
            format!("The quota of {quota} VPCs is reached."),
        ));
    }
    Ok(json!({ "vpc": view::vpc(vpc) }))
}

pub(super) async fn delete(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Named,
) -> Result<()> {
    let Vpc { id, .. } = request.target(store, input.vpc_id.as_ref()).await?;
    let (subnets, groups) = together(request.subnets(), request.groups()).await;
    require_unused(&id, subnets?.records().find(|it| it.vpc_id == id).map(|it| &it.id))?;
    for group in groups?.records() {
        if group.vpc_id == id {
            require_unused(&id, (group.name != SecurityGroup::DEFAULT).then_some(&group.id))?;
            store.delete::<SecurityGroup>(&group.id).await?;
        }
    }
    Ok(store.delete::<Vpc>(&id).await?)
}

pub(super) async fn describe_attribute(
    request: &Request<'_>,
    input: &DescribeAttribute,
) -> Result<Value> {
    let id = required("VpcId", input.vpc_id.as_ref())?;
    let name = required("Attribute", input.attribute.as_ref())?;
    let vpc: Vpc = request.owned(id, request.database.get(id).await?)?;
    if !ATTRIBUTES.contains(&name) {
        return Err(Error::validation(format!("'{name}' is not an attribute of a VPC.")));
    }
    Ok(json!({ "vpcId": id, name: { "value": vpc.attributes.iter().any(|on| on == name) } }))
}

pub(super) async fn modify_attribute(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &ModifyAttribute,
) -> Result<()> {
    let id = required("VpcId", input.vpc_id.as_ref())?;
    let mut vpc = store.get::<Vpc>(id).await?;
    let mut changes = Vec::new();

    let switches = [
        &input.enable_dns_support,
        &input.enable_dns_hostnames,
        &input.enable_network_address_usage_metrics,
    ];
    for (name, switch) in ATTRIBUTES.into_iter().zip(switches) {
        if let Some(Switch { value: Some(enabled) }) = *switch {
            let attribute = name.replace("enable", "Enable");
            let keys = vec![
                (format!("ec2:attribute/{}", name.to_ascii_lowercase()), enabled.to_string()),
                ("ec2:attribute".into(), attribute),
            ];
            vpc = Some(request.owned_with(id, vpc, keys)?);
            changes.push((name, enabled));
        }
    }

    let mut vpc = match vpc {
        Some(vpc) if !changes.is_empty() => vpc,
        unauthorized => request.owned(id, unauthorized)?,
    };

    for (name, enabled) in changes {
        vpc.attributes.retain(|other| other != name);
        vpc.attributes.extend(enabled.then(|| name.into()));
    }
    Ok(store.put(&vpc).await?)
}
