//! Finds the identity and the addresses of a cluster: from the `cloudhsmv2` API, or from an HSM.

use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use casemate_sdk::admin::{Admin, AdminError, ClientError, ClusterIdentity, Trust};
use casemate_sdk::{ClientIdentity, Config};
use clap::Args;
use serde_json::{Value, json};

use super::ca::Ca;
use crate::error::{Result, failed};

const CLIENT_PORT: u16 = 2223;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub(super) struct Api {
    /// The cluster's region [default: the AWS CLI's]
    #[arg(long, conflicts_with = "address")]
    region: Option<String>,
    /// The URL of the cloudhsmv2 API [default: the AWS CLI's]
    #[arg(long, value_name = "URL", conflicts_with = "address")]
    endpoint: Option<String>,
}

pub(super) fn with_port(address: &str) -> String {
    match address.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, CLIENT_PORT).to_string(),
        Err(_) if address.contains(':') => address.to_owned(),
        Err(_) => format!("{address}:{CLIENT_PORT}"),
    }
}

impl Api {
    pub(super) const fn is_given(&self) -> bool {
        self.region.is_some() || self.endpoint.is_some()
    }

    /// AWS CLIs before 1.29 and 2.13 ignore these variables, and would call Amazon.
    fn endpoint(&self) -> Option<String> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let ignored = variable("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let configured =
            ["AWS_ENDPOINT_URL_CLOUDHSM_V2", "AWS_ENDPOINT_URL"].into_iter().find_map(variable);
        self.endpoint.clone().or_else(|| configured.filter(|_| !ignored))
    }

    /// The AWS CLI makes the call, so every source of credentials that it knows works here too.
    fn describe(&self, id: &str) -> Result<Value> {
        let output = Command::new("aws")
            .args(["cloudhsmv2", "describe-clusters", "--output=json", "--query=Clusters[0]"])
            .arg(format!("--filters={}", json!({ "clusterIds": [id] })))
            .args(self.region.iter().map(|region| format!("--region={region}")))
            .args(self.endpoint().map(|url| format!("--endpoint-url={url}")))
            .output()
            .map_err(|error| {
                failed(format!(
                    "--cluster-id without -a needs the AWS CLI, but `aws` cannot be run: {error}; install it, or pass an HSM's address with -a"
                ))
            })?;
        match serde_json::from_slice(&output.stdout) {
            Ok(Value::Null) => Err(failed(format!(
                "this account and region have no {id}: check the AWS CLI's credentials, and pass the cluster's region with --region"
            ))),
            Ok(cluster) => Ok(cluster),
            Err(_) => {
                Err(failed(format!("aws: {}", String::from_utf8_lossy(&output.stderr).trim())))
            }
        }
    }

    /// Contacts no HSM, so it also works from outside the cluster's VPC. The cluster's identity is
    /// known only once the CA's file is there.
    pub(super) fn look_up(
        &self,
        id: &str,
        ca: &Ca,
    ) -> Result<(Option<ClusterIdentity>, Vec<String>)> {
        let cluster = self.describe(id)?;
        let chain = cluster["Certificates"]["ClusterCertificate"].as_str();
        let chain = chain.ok_or_else(|| {
            failed(format!(
                "{id} is not initialized yet: sign its certificate request, and call InitializeCluster"
            ))
        })?;
        let identity =
            ca.anchors().map(|it| ClusterIdentity::verified(chain, &it.concat())).transpose();
        let identity = identity.map_err(|cause| ca.explain(failed(format!("{id}: {cause}"))))?;
        let hsms = cluster["Hsms"].as_array().into_iter().flatten();
        let serving = hsms.filter(|hsm| hsm["State"] == "ACTIVE" || hsm["State"] == "DEGRADED");
        let addresses: Vec<_> =
            serving.filter_map(|hsm| hsm["EniIp"].as_str()).map(with_port).collect();
        if addresses.is_empty() {
            return Err(failed(format!("{id} has no active HSM")));
        }
        Ok((identity, addresses))
    }
}

/// Whether any of the addresses accepts a TCP connection.
pub(super) fn is_reachable(addresses: &[String]) -> bool {
    let mut sockets = addresses.iter().flat_map(|address| address.to_socket_addrs()).flatten();
    sockets.any(|socket| TcpStream::connect_timeout(&socket, CONNECT_TIMEOUT).is_ok())
}

/// Asks an HSM which cluster it belongs to, and then has it prove that under the customer's CA.
pub(super) fn identify(
    addresses: &[String],
    ca: &Ca,
    identity: Option<ClientIdentity>,
) -> Result<ClusterIdentity> {
    let (addresses, identity) = (addresses.into(), identity.map(Arc::new));
    let config = Config { addresses, identity, ..Config::uninitialized("") }.for_command();
    let cluster = Admin::connect(config.clone()).status()?.id;

    let anchors = ca.anchors().unwrap_or_default();
    let trust = Some(Trust { cluster, ca: anchors.concat(), key_sha256: None });
    let key = match Admin::connect(Config { trust, ..config }).status() {
        Err(error @ AdminError::Client(ClientError::Untrusted { .. })) => {
            return Err(ca.explain(error));
        }
        status => status?.key_sha256.try_into().ok(),
    };
    Ok(ClusterIdentity {
        cluster,
        key_sha256: key.ok_or_else(|| failed("the HSM reports no key"))?,
    })
}
