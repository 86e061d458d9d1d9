//! An address that others connect to.

use std::net::{IpAddr, SocketAddr};

use serde::Deserialize;

/// `ip:port` or `name:port`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Address(String);

impl Address {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(super) fn port(&self) -> Option<u16> {
        self.0.rsplit_once(':')?.1.parse().ok()
    }

    /// `None` for a host name.
    pub(super) fn ip(&self) -> Option<IpAddr> {
        self.0.parse().ok().map(|address: SocketAddr| address.ip())
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self(address.to_string())
    }
}

impl TryFrom<String> for Address {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.parse::<SocketAddr>() {
            Ok(address) => Ok(address.into()),
            Err(_) if casemate_hsm::is_valid_address(&text) => Ok(Self(text)),
            Err(_) => Err("expected an IP address or a host name, with a port"),
        }
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}
