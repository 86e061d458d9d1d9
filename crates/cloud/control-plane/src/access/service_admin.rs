//! Logs in to a service cluster as its admin, and tells whether that admin can act alone.

use casemate_sdk::admin::Admin;
use casemate_sdk::{Credentials, Refusal, Role};

use super::service::{ServiceAccess, refusal_of};
use crate::clusters::ServiceCluster;
use crate::context::error::{Result, invalid};

pub(crate) const ADMIN: &str = "admin";

/// The way back to a service cluster that a thief has made unmanageable.
const RESTORE: &str = "restore the cluster from before that: stop the front ends, run \
    `casemate-cloud installation stop-hsms`, and then `casemate-cloud cluster recover` with \
    --exact, and with --backup for a file of that time";

/// Lists the services that need more than one approval, each with its quorum value.
pub(crate) fn quorums(cluster: &Admin) -> Result<Vec<(&'static str, u64)>> {
    let values = cluster.quorum().settings()?;
    let all = [("user", values.user), ("quorum", values.quorum), ("cluster", values.cluster)];
    Ok(all.into_iter().filter(|(_, value)| *value > 1).collect())
}

impl ServiceAccess {
    /// Logs in as the admin. The error [`Invalid`](crate::HostingError::Invalid) means that someone
    /// has changed the admin's login, so that repeating the call cannot help.
    pub(crate) fn log_in_as_admin(&self, cluster: &ServiceCluster) -> Result<Admin> {
        let result = self.with_accepted_logins(|logins| {
            let credentials = Credentials::new(ADMIN, logins.admin_password).with_role(Role::Admin);
            Ok(Admin::log_in(self.client_config(cluster)?, credentials)?)
        });

        let change = match refusal_of(&result) {
            Some(Refusal::PasswordIncorrect) => "changed the password of",
            Some(Refusal::MfaRequired) => "registered a second factor for",
            Some(Refusal::UserLocked) => "locked",
            _ => return result,
        };
        Err(invalid(format!(
            "someone has {change} `admin` in {}: if that was you, undo it; otherwise {RESTORE}",
            cluster.name
        )))
    }

    /// Fails with [`Invalid`](crate::HostingError::Invalid) if the cluster has a quorum. Every step
    /// that changes a service cluster as its admin must call this before its first change.
    ///
    /// Any quorum is refused, because the replacement of the cluster's CA needs the highest of the
    /// three values.
    pub(crate) fn check_no_quorum(&self, cluster: &ServiceCluster) -> Result<()> {
        let quorums = quorums(&Admin::connect(self.client_config(cluster)?))?;
        if quorums.is_empty() {
            return Ok(());
        }

        let values = quorums.iter().map(|(service, value)| format!("{service} = {value}"));
        Err(invalid(format!(
            "{} has a quorum ({}), so its admin cannot act alone. If the quorum is yours, have its \
             approvers set each value to 1 with `casemate quorum token-sign set-quorum-value \
             --service SERVICE --value 1 --approval FILE`, and try again. If a thief has set it, \
             {RESTORE}",
            cluster.name,
            Vec::from_iter(values).join(", ")
        )))
    }
}
