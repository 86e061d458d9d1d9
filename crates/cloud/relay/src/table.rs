//! What a front end tells a relay, and what the relay answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

/// The port to which applications connect, both on an interface and on an HSM's host.
pub(crate) const CLIENT_PORT: u16 = 2223;

/// Everything that one relay serves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// The links of all subnets in the relay's zone that are bound to a link, including the subnets
    /// that have no HSM yet.
    pub links: BTreeSet<LinkName>,
    /// The interfaces to serve, by id.
    pub interfaces: BTreeMap<String, (Attachment, Route)>,
}

/// The error message of each link that does not work.
pub type Faults = BTreeMap<LinkName, String>;

/// The name of a network device, validated so that it is safe in a path and in a command of `ip`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct LinkName(String);

impl TryFrom<String> for LinkName {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        let is_valid = name.len() <= 15
            && name.starts_with(|it: char| it.is_ascii_alphanumeric())
            && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it));
        let rule = "a link's name has 1 to 15 letters, digits, dots, hyphens and underscores";
        is_valid.then_some(Self(name)).ok_or(rule)
    }
}

impl LinkName {
    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Display for LinkName {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.pad(&self.0)
    }
}

/// How a relay's machine reaches a customer's subnet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The network device.
    pub name: LinkName,
    /// The subnet's router. Without one, all clients must be on the link.
    pub gateway: Option<Ipv4Addr>,
}

/// An interface's place in a customer's network. A change ends its connections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// The link to the customer's subnet.
    pub link: Link,
    /// The interface's address, with the length of the subnet's prefix.
    pub address: Ipv4Net,
}

/// Where an interface's new connections go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The address of the machine that runs the HSM.
    pub host: Ipv4Addr,
    /// The name of the HSM that has claimed that machine. The relay sends it in the PROXY header,
    /// so that an outdated table cannot reach a later HSM on the same machine.
    pub claim: String,
}

#[cfg(test)]
mod tests {
    use super::LinkName;

    #[test]
    fn a_links_name_cannot_be_a_path_or_a_command() {
        LinkName::try_from("bond0.100".to_owned()).unwrap();
        for name in ["", "..", "a/b", "-all", "a b", "a\nb", "sixteen-letters-"] {
            serde_json::from_value::<LinkName>(name.into()).unwrap_err();
        }
    }
}
