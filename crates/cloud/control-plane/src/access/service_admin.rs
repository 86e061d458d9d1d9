//! Logs in to a service cluster as its admin, and tells whether that admin can act alone.

use casemate_sdk::admin::Admin;
use casemate_sdk::{Credentials, Refusal, Role};
use zeroize::Zeroizing;

use super::service::{ServiceAccess, refusal_of};
use crate::clusters::ServiceCluster;
use crate::context::credentials::Logins;
use crate::context::error::{HostingError, Result, invalid};

pub(crate) const ADMIN: &str = "admin";

/// What another program needs to act as a service cluster's admin.
pub struct AdminLogin {
    /// The cluster's own id.
    pub cluster_id: String,
    /// The HSMs' addresses, with their port.
    pub addresses: Vec<String>,
    /// The CAs under which the cluster's certificate may be issued, in PEM.
    pub roots: String,
    /// `USER:PASSWORD`.
    pub pin: Zeroizing<String>,
    /// The key and the certificate that sign as the cluster's customer, in PEM.
    pub signer: Zeroizing<String>,
}

/// Lists the services that need more than one approval, each with its quorum value.
pub(crate) fn quorums(cluster: &Admin) -> Result<Vec<(&'static str, u64)>> {
    let values = cluster.quorum().settings()?;
    let all = [("user", values.user), ("quorum", values.quorum), ("cluster", values.cluster)];
    Ok(all.into_iter().filter(|(_, value)| *value > 1).collect())
}

impl ServiceAccess {
    /// Logs in as the admin, or fails with [`HostingError::AdminLoginChanged`] if that is refused.
    pub(crate) fn log_in_as_admin(&self, cluster: &ServiceCluster) -> Result<Admin> {
        let result = self.with_accepted_logins(|logins| self.log_in_with(cluster, logins));

        let change = match refusal_of(&result) {
            Some(Refusal::PasswordIncorrect) => "changed the password of",
            Some(Refusal::MfaRequired) => "registered a second factor for",
            Some(Refusal::UserLocked) => "locked",
            _ => return result,
        };
        Err(HostingError::AdminLoginChanged { cluster: cluster.name.clone(), change })
    }

    fn log_in_with(&self, cluster: &ServiceCluster, logins: Logins<'_>) -> Result<Admin> {
        let credentials = Credentials::new(ADMIN, logins.admin_password).with_role(Role::Admin);
        Ok(Admin::log_in(self.client_config(cluster)?, credentials)?)
    }

    /// Returns the admin's login to the service cluster `name`.
    pub fn lend_admin(&self, name: &str) -> Result<AdminLogin> {
        let names = self.clusters.service_clusters()?;
        if !names.iter().any(|it| it == name) {
            let names = names.join(", ");
            return Err(invalid(format!("there is no service cluster {name}, only {names}")));
        }

        let cluster = self.clusters.service_cluster(name)?;
        let accepted = self.context.credentials.accepted();
        self.with_accepted_logins(|logins| {
            // During a rotation, only the cluster knows which password it has.
            if accepted.len() > 1 {
                self.log_in_with(&cluster, logins)?;
            }

            Ok(AdminLogin {
                cluster_id: cluster.cluster_id.clone(),
                addresses: self.client_config(&cluster)?.addresses,
                roots: accepted.iter().map(|it| it.service_root.certificate.as_str()).collect(),
                pin: [ADMIN, logins.admin_password].join(":").into(),
                signer: logins.service_root.key_and_certificate(),
            })
        })
    }

    /// Fails with [`HostingError::HasQuorum`] if the cluster has a quorum. Every step that changes
    /// a service cluster as its admin must call this before its first change.
    ///
    /// Any quorum is refused, because the replacement of the cluster's CA needs the highest of the
    /// three values.
    pub(crate) fn check_no_quorum(&self, cluster: &ServiceCluster) -> Result<()> {
        let quorums = quorums(&Admin::connect(self.client_config(cluster)?))?;
        if quorums.is_empty() {
            return Ok(());
        }

        let values = quorums.iter().map(|(service, value)| format!("{service} = {value}"));
        let values = Vec::from_iter(values).join(", ");
        Err(HostingError::HasQuorum { cluster: cluster.name.clone(), values })
    }
}
