//! Binds a customer's subnet to a *link*: a network device, such as a VLAN, on the relays'
//! machines. Only the operator creates bindings.

use casemate_database::{Database, Record as _, Result, Transaction};
use casemate_relay::Link;
use ipnet::Ipv4Net;

use super::{NetworkInterface, Subnet, release_address, reserve_address};

pub(crate) const GATEWAY: &str = "gateway";

/// The subnets of all accounts that have a link.
pub async fn bound_subnets(database: &Database) -> Result<Vec<Subnet>> {
    let found = database.mentioning::<Subnet>("relay_link", "").await?;
    Ok(found.into_iter().filter(|it| it.link.is_some()).collect())
}

/// Why `subnet` cannot be bound to `link`, or cannot be unbound if `link` is `None`. `all` are the
/// subnets of every account.
pub(crate) fn refusal_reason(
    subnet: &Subnet,
    link: Option<&Link>,
    all: &[Subnet],
    interfaces: &[NetworkInterface],
    provider: Ipv4Net,
) -> Option<String> {
    let (id, block) = (&subnet.id, subnet.cidr.0);
    let mut own = interfaces.iter().filter(|it| it.subnet_id == *id);
    let Some(Link { name, gateway }) = link else {
        return own
            .find(|it| !it.is_customers)
            .map(|it| format!("{id} still has the HSM at {}", it.address));
    };

    let shares_link = |it: &&Subnet| it.link.as_ref().is_some_and(|it| it.name == *name);
    if let Some(other) = all.iter().filter(shares_link).find(|it| it.vpc_id != subnet.vpc_id) {
        Some(format!("{name} is bound to {} of another VPC, and a link serves only one", other.id))
    } else if subnet.cidr.overlaps(provider) {
        Some(format!("{id} has the block {block}, which overlaps `hsms.network`"))
    } else if gateway.is_some_and(|it| !(block.network() < it && it < block.broadcast())) {
        Some(format!("the gateway must be a host in {block}"))
    } else {
        own.find(|it| Some(it.address) == *gateway)
            .map(|it| format!("{} has the gateway's address", it.id))
    }
}

/// Binds or unbinds `subnet`. If that is refused, stores nothing and returns the reason.
pub(crate) async fn bind_subnet(
    transaction: &mut Transaction,
    subnet: Subnet,
    link: Option<Link>,
    provider: Ipv4Net,
) -> Result<Option<String>> {
    let (all, interfaces) = (transaction.all().await?, transaction.list(&subnet.scope()).await?);
    if let Some(reason) = refusal_reason(&subnet, link.as_ref(), &all, &interfaces, provider) {
        return Ok(Some(reason));
    }

    match link.as_ref().and_then(|it| it.gateway) {
        Some(gateway) => reserve_address(transaction, &subnet.id, GATEWAY, gateway).await?,
        None => release_gateway(transaction, &subnet.id).await?,
    }
    transaction.put(&Subnet { link, ..subnet }).await.map(|()| None)
}

pub(crate) async fn release_gateway(transaction: &mut Transaction, subnet: &str) -> Result<()> {
    release_address(transaction, subnet, GATEWAY).await
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::{AccountId, Region};

    use super::*;
    use crate::network::{Cidr, Vpc};

    #[test]
    fn a_link_serves_one_vpc_and_an_hsm_keeps_its_link() {
        let [block, provider] = ["10.1.0.0/24", "10.0.0.0/24"].map(|it| it.parse().unwrap());
        let link = |gateway: &str| Link {
            name: "vlan1".to_owned().try_into().unwrap(),
            gateway: gateway.parse().ok(),
        };
        let [own, other] = [(); 2].map(|()| Subnet {
            link: Some(link("")),
            ..Subnet::new(
                &Vpc::new(&AccountId::new(""), &Region::new(""), Cidr(block)),
                "",
                Cidr(block),
            )
        });
        let hsm = [NetworkInterface::new(&own, [10, 1, 0, 4].into(), vec![], String::new())];
        let refuses = |link: Option<Link>, bound: &Subnet, provider| {
            refusal_reason(&own, link.as_ref(), std::slice::from_ref(bound), &hsm, provider)
                .is_some()
        };

        assert!(!refuses(Some(link("10.1.0.254")), &own, provider));
        assert!(refuses(Some(link("")), &other, provider) && refuses(Some(link("")), &own, block));
        assert!(refuses(None, &own, provider));
        for gateway in ["10.1.0.0", "10.1.0.4", "10.1.1.1"] {
            assert!(refuses(Some(link(gateway)), &own, provider), "{gateway}");
        }
    }
}
