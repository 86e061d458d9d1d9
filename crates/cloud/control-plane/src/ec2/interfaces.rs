//! The operations on network interfaces. A customer creates an interface to put the address of one
//! of their machines into security groups.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use casemate_aws_wire::{Code, Error, Result, input, validate};
use casemate_database::{Record as _, Transaction};
use serde_json::{Value, json};

use super::input::{List, Nothing, TagSpecification, required};
use super::request::Request;
use super::resources::Resource as _;
use super::view;
use crate::limits::{GROUPS_PER_INTERFACE, INTERFACES_PER_REGION};
use crate::network::{self, InterfaceRequest, NetworkInterface, SecurityGroup, Subnet};

input! {
    struct Address { private_ip_address: Option<String>, primary: Option<bool> }
    struct Create {
        subnet_id: Option<String>,
        description: Option<String>,
        security_group_id: List<String>,
        private_ip_address: Option<String>,
        private_ip_addresses: List<Address>,
        secondary_private_ip_address_count: Option<String>,
        ipv4_prefix_count: Option<String>,
        ipv6_address_count: Option<String>,
        ipv6_prefix_count: Option<String>,
        ipv4_prefix: List<Nothing>,
        ipv6_addresses: List<Nothing>,
        ipv6_prefix: List<Nothing>,
        interface_type: Option<String>,
        client_token: Option<String>,
        tag_specification: List<TagSpecification>,
    }
    struct Named { network_interface_id: Option<String> }
    struct Text { value: Option<String> }
    struct Modify {
        network_interface_id: Option<String>,
        description: Option<Text>,
        security_group_id: List<String>,
        source_dest_check: Option<Text>,
    }
    struct DescribeAttribute { network_interface_id: Option<String>, attribute: Option<String> }
}

fn requested_address(input: &Create) -> Result<Option<Ipv4Addr>> {
    let listed = input.private_ip_addresses.iter().flat_map(|it| &it.private_ip_address);
    let addresses = BTreeSet::from_iter(listed.chain(&input.private_ip_address));
    let counts = [
        &input.secondary_private_ip_address_count,
        &input.ipv4_prefix_count,
        &input.ipv6_address_count,
        &input.ipv6_prefix_count,
    ];
    let lists = [&input.ipv4_prefix, &input.ipv6_addresses, &input.ipv6_prefix];
    if addresses.len() > 1
        || counts.into_iter().flatten().any(|count| count != "0")
        || lists.iter().any(|list| !list.is_empty())
        || input.interface_type.as_ref().is_some_and(|it| it != "interface")
    {
        return Err(Error::new(
            Code::Unsupported,
            "A network interface has the default type and exactly one IPv4 address.",
        ));
    }

    let parse = |text: &&String| {
        text.parse()
            .ok()
            .ok_or_else(|| Error::validation(format!("'{text}' is not an IPv4 address.")))
    };
    addresses.first().map(parse).transpose()
}

/// Validates an interface's security groups, and authorizes the call on each. If `ids` is empty,
/// the VPC's default group is used.
async fn groups(
    request: &Request<'_>,
    store: &mut Transaction,
    ids: &[String],
    vpc: &str,
) -> Result<Vec<String>> {
    let ids = BTreeSet::from_iter(ids.iter().cloned());
    if ids.len() > GROUPS_PER_INTERFACE {
        let message =
            format!("A network interface has at most {GROUPS_PER_INTERFACE} security groups.");
        return Err(Error::new(Code::SecurityGroupsPerInterfaceLimitExceeded, message));
    } else if ids.is_empty() {
        let is_default =
            |it: &&SecurityGroup| it.vpc_id == vpc && it.name == SecurityGroup::DEFAULT;
        let groups = request.groups().await?;
        let default = groups.records().filter(is_default).take(1);
        return default.map(|it| Ok(request.owned(&it.id, Some(it.clone()))?.id)).collect();
    }

    for id in &ids {
        if request.target::<SecurityGroup>(store, Some(id)).await?.vpc_id != vpc {
            return Err(Error::new(
                Code::InvalidGroupNotFound,
                format!("{id} does not belong to {vpc}."),
            ));
        }
    }
    Ok(ids.into_iter().collect())
}

fn description(text: Option<&String>) -> Result<String> {
    let text = text.cloned().unwrap_or_default();
    validate::length("description", text.len(), 0..=255).map(|()| text)
}

fn no_address(subnet: &Subnet, wanted: Option<Ipv4Addr>) -> Error {
    let (id, block) = (&subnet.id, subnet.cidr.0);
    match wanted {
        None => Error::new(
            Code::InsufficientFreeAddressesInSubnet,
            format!("{id} has no free address."),
        ),
        Some(address) if network::usable_addresses(id, block).any(|it| it == address) => {
            Error::new(Code::InvalidIPAddressInUse, format!("The address {address} is in use."))
        }
        Some(address) => Error::validation(format!(
            "{address} is outside {block}, or is one of its first four addresses or its last."
        )),
    }
}

pub(super) async fn create(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Create,
) -> Result<Value> {
    let request = &request.with_tags(input.tag_specification.tags())?;
    let tags = request.authorize_new::<NetworkInterface>()?;
    let subnet: &Subnet = &request.target(store, input.subnet_id.as_ref()).await?;
    let groups = groups(request, store, &input.security_group_id, &subnet.vpc_id).await?;

    let address = requested_address(input)?;
    let description = description(input.description.as_ref())?;
    let client_token = input.client_token.clone().filter(|it| !it.is_empty());
    validate::length("clientToken", client_token.as_ref().map_or(0, String::len), 0..=64)?;

    let others = store.list::<NetworkInterface>(&request.scope).await?;
    let interface =
        match others.iter().find(|it| client_token.is_some() && it.client_token == client_token) {
            Some(same)
                if same.subnet_id == subnet.id
                    && same.groups == groups
                    && address.is_none_or(|it| it == same.address) =>
            {
                same.clone()
            }
            Some(_) => {
                return Err(Error::new(
                    Code::IdempotentParameterMismatch,
                    "The client token was used with other parameters.",
                ));
            }
            None if others.len() >= INTERFACES_PER_REGION => {
                let message =
                    format!("The quota of {INTERFACES_PER_REGION} network interfaces is reached.");
                return Err(Error::new(Code::NetworkInterfaceLimitExceeded, message));
            }
            None => {
                let wanted = InterfaceRequest { subnet, groups, description, address };
                let created = network::allocate_interface(store, wanted)
                    .await?
                    .ok_or_else(|| no_address(subnet, address))?;
                let created =
                    NetworkInterface { is_customers: true, client_token, tags, ..created };
                store.put_new(&created)?;
                created
            }
        };

    Ok(json!({ "networkInterface": view::interface(&interface, &*request.groups().await?) }))
}

pub(super) async fn delete(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Named,
) -> Result<()> {
    let NetworkInterface { id, is_customers, .. } =
        request.target(store, input.network_interface_id.as_ref()).await?;
    if !is_customers {
        return Err(Error::new(
            Code::InvalidNetworkInterfaceInUse,
            format!("{id} is in use by a service."),
        ));
    }
    Ok(network::delete_interface(store, &id).await?)
}

pub(super) async fn modify_attribute(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Modify,
) -> Result<()> {
    let id = required("NetworkInterfaceId", input.network_interface_id.as_ref())?;
    let (name, value) =
        match (&input.description, &input.source_dest_check, &input.security_group_id[..]) {
            (Some(text), None, []) => ("Description", text.value.as_ref()),
            (None, Some(switch), []) => ("SourceDestCheck", switch.value.as_ref()),
            (None, None, [_, ..]) => ("Groups", None),
            _ => ("", None),
        };

    let mut keys = vec![("ec2:attribute".into(), name.into())];
    let values = value.into_iter().chain(input.security_group_id.iter());
    keys.extend(
        values.map(|it| (format!("ec2:attribute/{}", name.to_ascii_lowercase()), it.clone())),
    );
    let mut interface: NetworkInterface = request.owned_with(id, store.get(id).await?, keys)?;

    match name {
        _ if !interface.is_customers => {
            return Err(Error::new(
                Code::OperationNotPermitted,
                format!("{id} is managed by a service."),
            ));
        }
        "Description" => interface.description = description(value)?,
        "Groups" => {
            interface.groups =
                groups(request, store, &input.security_group_id, &interface.vpc_id).await?;
        }
        "SourceDestCheck" if value.is_some_and(|it| it == "true") => {}
        _ => {
            return Err(Error::new(
                Code::Unsupported,
                "A call can change either Description or Groups.",
            ));
        }
    }
    Ok(store.put(&interface).await?)
}

pub(super) async fn describe_attribute(
    request: &Request<'_>,
    input: &DescribeAttribute,
) -> Result<Value> {
    request.authorize_operation()?;

    let id = required("NetworkInterfaceId", input.network_interface_id.as_ref())?;
    let found = request
        .database
        .get::<NetworkInterface>(id)
        .await?
        .filter(|it| it.scope() == request.scope);
    let view = view::interface(
        &found.ok_or_else(|| NetworkInterface::not_found(id))?,
        &*request.groups().await?,
    );

    match required("Attribute", input.attribute.as_ref())? {
        "attachment" => Ok(json!({ "networkInterfaceId": id })),
        name @ "groupSet" => Ok(json!({ "networkInterfaceId": id, name: view[name] })),
        name @ ("description" | "sourceDestCheck") => {
            Ok(json!({ "networkInterfaceId": id, name: { "value": view[name] } }))
        }
        name => {
            Err(Error::validation(format!("'{name}' is not an attribute of a network interface.")))
        }
    }
}
