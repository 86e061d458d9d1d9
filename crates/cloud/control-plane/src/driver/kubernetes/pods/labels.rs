//! The labels of the driver's objects.

use casemate_aws_wire::AccountId;
use serde_json::{Value, json};

pub(super) const INSTANCE_LABEL: &str = "casemate/instance";
pub(super) const CLUSTER_LABEL: &str = "casemate/cluster";
/// The label on a tenant's objects, and on the namespaces from which pods may reach that tenant's
/// HSMs.
pub(super) const ACCOUNT_LABEL: &str = "casemate/account";
/// `hsm`, `witness`, or the chart's `front-end`.
pub(super) const ROLE_LABEL: &str = "casemate/role";

pub(super) fn of_cluster(cluster: &str, account: Option<&AccountId>) -> Value {
    let mut labels =
        json!({ "app.kubernetes.io/managed-by": "casemate-cloud", CLUSTER_LABEL: cluster });
    if let Some(account) = account {
        labels[ACCOUNT_LABEL] = json!(account);
    }
    labels
}

/// Selects a cluster's pods.
pub(super) fn members(cluster: &str) -> Value {
    json!({ "matchLabels": { CLUSTER_LABEL: cluster } })
}
