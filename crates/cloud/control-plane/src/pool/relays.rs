//! Configures the relays, connects to them, and works out their tables.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;

use casemate_database::Database;
use casemate_relay::{Attachment, Controller, Route, Table};
use ipnet::Ipv4Net;
use zeroize::Zeroizing;

use super::hosts::Hosts;
use crate::context::error::{Result, invalid};
use crate::context::pki::dns_name;
use crate::driver::PlacedHsm;
use crate::network::{NetworkInterface, Subnet, bound_subnets};

fn certificate_name(address: Ipv4Addr) -> String {
    format!("relay-{address}").replace('.', "-")
}

impl Hosts {
    /// The configuration of a relay, with a new key for its control port.
    pub fn relay_configuration(&self, address: Ipv4Addr) -> Result<Zeroizing<String>> {
        if self.config.relays.iter().all(|it| it.address != address) {
            return Err(invalid(format!("{address} is not in `pool.relays`")));
        }
        let head = format!(
            "address = \"{address}\"\ndata_directory = \"/var/lib/casemate-relay\"\n\n[provider]\n"
        );
        self.with_identity(&head, &certificate_name(address))
    }

    /// Connects to a relay, trying the newest installation CA first. Also returns the version of
    /// the CA that the relay accepted.
    pub(super) fn connect_relay(&self, address: Ipv4Addr) -> io::Result<(Controller, usize)> {
        let mut result = Err(io::ErrorKind::InvalidData.into());
        for ca_version in self.credentials.trusted_authorities().rev() {
            let own = self.credentials.ca(ca_version).and_then(|ca| ca.controller_identity());
            let name = dns_name(&certificate_name(address));
            result = Controller::connect(address, name, &own.map_err(io::Error::other)?)
                .map(|it| (it, ca_version));
            if !result.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::InvalidData) {
                break;
            }
        }
        result
    }
}

/// The relay table of each zone that has a bound subnet, and the daemons that no table leads to,
/// because their subnet is not bound.
#[derive(Default)]
pub(super) struct Tables {
    pub(super) zones: BTreeMap<char, Table>,
    pub(super) unbound: Vec<String>,
}

impl Tables {
    pub(super) async fn read(
        database: &Database,
        hsms: &[PlacedHsm],
    ) -> casemate_database::Result<Self> {
        let ids =
            Vec::from_iter(hsms.iter().filter_map(|it| Some(it.interface.as_ref()?.id.clone())));
        Ok(Self::of(hsms, &bound_subnets(database).await?, &database.get_many(&ids).await?))
    }

    fn of(hsms: &[PlacedHsm], subnets: &[Subnet], interfaces: &[NetworkInterface]) -> Self {
        let (mut tables, mut attachments) = (Self::default(), BTreeMap::new());
        for Subnet { id, zone, cidr, link, .. } in subnets {
            let Some((zone, link)) = zone.chars().last().zip(link.as_ref()) else { continue };
            tables.zones.entry(zone).or_default().links.insert(link.name.clone());
            for interface in interfaces.iter().filter(|it| it.subnet_id == *id) {
                let address = Ipv4Net::new_assert(interface.address, cidr.0.prefix_len());
                attachments
                    .insert(&interface.id, (zone, Attachment { link: link.clone(), address }));
            }
        }

        for (hsm, id) in hsms.iter().filter_map(|it| Some((it, &it.interface.as_ref()?.id))) {
            let Some((zone, attachment)) = attachments.get(id).cloned() else {
                tables.unbound.push(hsm.daemon.clone());
                continue;
            };
            let route = Route { host: hsm.host, claim: hsm.daemon.clone() };
            tables
                .zones
                .entry(zone)
                .or_default()
                .interfaces
                .insert(id.clone(), (attachment, route));
        }
        tables
    }
}
