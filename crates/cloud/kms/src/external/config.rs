//! Parses and validates an `[[xks_endpoints]]` table of `cloud.toml`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use casemate_aws_wire::AccountId;
use casemate_aws_wire::validate::is_account;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use serde::Deserialize;

use super::connections::Server;

const DEFAULT_TIMEOUT_MS: u64 = 1_000;
const TIMEOUT_MS_MAX: u64 = 30_000;

/// An XKS proxy that external key stores may use.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EndpointConfig {
    pub(super) url: String,
    addresses: Vec<String>,
    /// The file with the CA certificates that the proxy's certificate must chain to.
    pub ca_file: PathBuf,
    accounts: Option<Vec<AccountId>>,
    timeout_ms: Option<u64>,
}

/// Returns the host name in an `XksProxyUriEndpoint`, or `None` unless the URL has the form that
/// AWS requires.
pub(crate) fn host(url: &str) -> Option<&str> {
    let permitted = |byte: u8| byte.is_ascii_alphanumeric() || b".-".contains(&byte);
    let host = url.strip_prefix("https://").filter(|_| (10..=128).contains(&url.len()));
    host.filter(|host| host.bytes().all(permitted))
}

fn address(text: &str) -> Result<SocketAddr, String> {
    let parsed = text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, 443)));
    parsed.ok().ok_or_else(|| {
        format!("`addresses` takes IP addresses with an optional port, and not {text:?}")
    })
}

fn trusting(ca_file: &Path) -> Result<ClientConfig, String> {
    let certificates = casemate_keyfile::read_certificates(ca_file).map_err(|it| it.to_string())?;
    let mut roots = RootCertStore::empty();
    for der in certificates {
        roots.add(der.into()).map_err(|error| format!("{}: {error}", ca_file.display()))?;
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    Ok(builder.map_err(|it| it.to_string())?.with_root_certificates(roots).with_no_client_auth())
}

impl EndpointConfig {
    /// Resolves a relative `ca_file` against the directory `base`.
    pub fn resolve_paths(&mut self, base: &Path) {
        self.ca_file = base.join(&self.ca_file);
    }

    /// Whether this entry lets `account` use the endpoint `url`.
    #[must_use]
    pub fn permits(&self, url: &str, account: &AccountId) -> bool {
        self.url.eq_ignore_ascii_case(url)
            && self.accounts.as_ref().is_none_or(|listed| listed.iter().any(|it| it == account))
    }

    /// Validates the entry, reads its `ca_file`, and returns the settings for connections.
    pub(super) fn server(&self) -> Result<Server, String> {
        let name = host(&self.url).and_then(|host| ServerName::try_from(host.to_owned()).ok());
        let name = name.ok_or(
            "`url` must be https:// and a host name, without a path; a port belongs in `addresses`",
        )?;

        let addresses = self.addresses.iter().map(|it| address(it));
        let addresses = addresses.collect::<Result<Vec<_>, _>>()?;
        if addresses.is_empty() {
            return Err("`addresses` needs an IP address, because the name is not resolved".into());
        }

        if !self.accounts.iter().flatten().all(|it| is_account(it)) {
            return Err("`accounts` takes account ids of 12 digits".into());
        }

        let timeout_ms = self.timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS);
        if !(1..=TIMEOUT_MS_MAX).contains(&timeout_ms) {
            return Err(format!("`timeout_ms` must be from 1 to {TIMEOUT_MS_MAX}"));
        }

        let tls = Arc::new(trusting(&self.ca_file)?).into();
        let timeout = Duration::from_millis(timeout_ms);
        Ok(Server {
            name,
            addresses,
            tls,
            timeout,
            proxy_order: Mutex::default(),
            probe_order: Mutex::default(),
            chains: Mutex::default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_only_a_host_name() {
        assert_eq!(host("https://xks-1.Example.com"), Some("xks-1.Example.com"));
        for url in ["http://xks.test", "https://a.test:1", "https://a.test/", "https://a@b.test"] {
            assert_eq!(host(url), None, "{url}");
        }
    }

    #[test]
    fn an_address_is_never_a_name_and_its_port_defaults_to_443() {
        let parsed = ["192.0.2.1", "192.0.2.1:8443", "2001:db8::1", "[2001:db8::1]:8443"];
        assert_eq!(parsed.map(|it| address(it).unwrap().port()), [443, 8443, 443, 8443]);
        assert!(address("localhost").is_err() && address("localhost:443").is_err());
    }
}
