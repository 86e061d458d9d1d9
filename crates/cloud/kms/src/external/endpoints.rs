//! The XKS endpoints that the operator permits. Each account has separate connections and a
//! separate queue, so a slow proxy delays only the account that calls it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use casemate_aws_wire::AccountId;
use casemate_xks::client::Failure;
use casemate_xks::client::reply::Reply;
use http_body_util::Full;

use super::config::EndpointConfig;
use super::connections::{Connections, Server};

struct Endpoint {
    config: EndpointConfig,
    server: Arc<Server>,
    by_account: Mutex<BTreeMap<AccountId, Arc<Connections>>>,
}

impl Endpoint {
    fn by_account(&self) -> MutexGuard<'_, BTreeMap<AccountId, Arc<Connections>>> {
        self.by_account.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connections(&self, account: &AccountId) -> Arc<Connections> {
        let new = || Arc::new(Connections::new(Arc::clone(&self.server)));
        Arc::clone(self.by_account().entry(account.clone()).or_insert_with(new))
    }
}

/// All permitted XKS endpoints.
pub struct Endpoints(Vec<Endpoint>);

impl Endpoints {
    /// Validates the configuration and reads its CA files, without contacting any proxy.
    pub fn new(configs: &[EndpointConfig]) -> Result<Self, String> {
        let mut endpoints = Vec::<Endpoint>::new();
        for (position, config) in (1..).zip(configs) {
            let named = |error| format!("`xks_endpoints` entry {position}: {error}");
            let server = config.server().map_err(named)?.into();
            if endpoints.iter().any(|it| it.config.url.eq_ignore_ascii_case(&config.url)) {
                return Err(named(format!("{} is listed twice", config.url)));
            }
            endpoints.push(Endpoint {
                config: config.clone(),
                server,
                by_account: Mutex::default(),
            });
        }
        Ok(Self(endpoints))
    }

    pub(super) async fn send<T>(
        &self,
        url: &str,
        account: &AccountId,
        request: http::Request<Vec<u8>>,
        is_probe: bool,
        check: impl Fn(Reply<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let endpoint = self.0.iter().find(|it| it.config.permits(url, account));
        let connections = endpoint.ok_or(Failure::NotPermitted)?.connections(account);
        connections.send(request.map(Full::from), is_probe, check).await
    }

    /// The last error of each failing proxy, by the proxy's endpoint and address.
    pub(crate) fn failures(&self) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        for Endpoint { config, server, .. } in &self.0 {
            let failures = server.proxy_order().failures(Instant::now());
            for (address, failure) in failures {
                all.insert(format!("{} at {address}", config.url), failure.to_string());
            }
        }
        all
    }

    pub(crate) fn take_certificates(&self) -> BTreeMap<(usize, usize), Vec<Vec<u8>>> {
        let mut all = BTreeMap::new();
        for (endpoint, Endpoint { server, .. }) in (1..).zip(&self.0) {
            for (position, address) in (1..).zip(&server.addresses) {
                all.extend(server.chains().remove(address).map(|it| ((endpoint, position), it)));
            }
        }
        all
    }

    pub(crate) fn close_idle(&self) {
        for endpoint in &self.0 {
            endpoint.by_account().retain(|_, it| it.close_idle() || Arc::strong_count(it) > 1);
        }
    }
}
