//! `GetHealthStatus`.

use casemate_sdk::admin::{ClusterStatus, Member, MemberHealth};
use casemate_sdk::{Attributes, Client, KeySpec, Mechanism, Refusal, Result};
use serde_json::{Value, json};

const VENDOR: &str = "Casemate";
/// AWS accepts no longer list.
const HSMS_MAX: usize = 10;

/// What the health check reports about the installation.
#[derive(Clone, Copy)]
pub struct Fleet<'a> {
    /// The number of proxies.
    pub proxies: u16,
    /// The cluster's recent status, if it is known.
    pub cluster: Option<&'a ClusterStatus>,
}

/// Encrypts and decrypts with a session key, so that no stored key shows a use that AWS did not make.
pub(crate) fn check(client: &Client) -> Result<()> {
    let key = client.generate_key(KeySpec::Aes256, Attributes::new())?;
    let sealed = client.encrypt(&key, Mechanism::aes_gcm(&[]), VENDOR)?;
    let mechanism = Mechanism::aes_gcm_with_iv(&sealed.iv.unwrap_or_default(), &[]);
    if *client.decrypt(&key, mechanism, sealed.data)? != *VENDOR.as_bytes() {
        return Err(Refusal::Internal.into());
    }
    Ok(())
}

fn details(hsm: &Member) -> Value {
    let status = match hsm.health {
        MemberHealth::Healthy => "ACTIVE",
        MemberHealth::ReadOnly | MemberHealth::Failed | MemberHealth::Isolated => "DEGRADED",
        _ => "UNAVAILABLE",
    };
    let model = format!("{VENDOR} HSM {}", hsm.version);
    json!({ "id": hsm.id.to_string(), "model": model.trim_end(), "healthStatus": status })
}

impl Fleet<'_> {
    /// The reply after [`check`] has passed.
    pub(crate) fn describe(self) -> Value {
        let hsms = self.cluster.into_iter().flat_map(ClusterStatus::hsms);
        let mut hsms: Vec<_> = hsms.take(HSMS_MAX).map(details).collect();
        if hsms.is_empty() {
            hsms.push(json!({ "id": "cluster", "model": VENDOR, "healthStatus": "ACTIVE" }));
        }
        json!({
            "xksProxyFleetSize": self.proxies,
            "xksProxyVendor": VENDOR,
            "xksProxyModel": concat!("casemate-gateway ", env!("CARGO_PKG_VERSION")),
            "ekmVendor": VENDOR,
            "ekmFleetDetails": hsms,
        })
    }
}
