//! The Kubernetes objects that a cluster's daemons share.

use casemate_aws_wire::AccountId;
use serde_json::{Value, json};

use super::labels::{self, ACCOUNT_LABEL, ROLE_LABEL};
use crate::driver::{CLIENT_PORT, PEER_PORT, PROVIDER_PORT};

pub(super) struct Shared<'a> {
    pub(super) cluster: &'a str,
    pub(super) account: Option<&'a AccountId>,
}

impl Shared<'_> {
    fn object(&self, spec: Value) -> Value {
        let labels = labels::of_cluster(self.cluster, self.account);
        json!({ "metadata": { "name": self.cluster, "labels": labels }, "spec": spec })
    }

    /// A PodDisruptionBudget that allows one member to be down, if the rest are a majority. It sets
    /// an absolute `minAvailable`, because `maxUnavailable` or a percentage would not count a
    /// member that has no pod.
    pub(super) fn disruption_budget(&self, members: usize) -> Value {
        let (available, unready) = match members {
            // A budget cannot keep a single HSM available, and would block every drain.
            0 | 1 => (0, "AlwaysAllow"),
            // An unready pod is protected too, because members are not ready during an election, or
            // while they sign without a majority.
            _ => ((members - 1).max(members / 2 + 1), "IfHealthyBudget"),
        };
        self.object(json!({
            "selector": labels::members(self.cluster),
            "minAvailable": available,
            "unhealthyPodEvictionPolicy": unready,
        }))
    }

    /// The cluster's NetworkPolicy. `clients` selects the pods in the account's namespaces that may
    /// connect; `None` admits none.
    pub(super) fn network_policy(&self, clients: Option<Value>) -> Value {
        let members = json!([{ "podSelector": labels::members(self.cluster) }]);
        let front_ends = json!([{ "podSelector": { "matchLabels": { ROLE_LABEL: "front-end" } } }]);

        let mut ingress = vec![
            json!({ "from": members, "ports": [{ "port": PEER_PORT }] }),
            json!({ "from": front_ends, "ports": [{ "port": CLIENT_PORT }, { "port": PROVIDER_PORT }] }),
        ];
        ingress.extend(self.account.zip(clients).map(|(account, pods)| {
            let namespaces = json!({ "matchLabels": { ACCOUNT_LABEL: account } });
            let tenant = json!({ "namespaceSelector": namespaces, "podSelector": pods });
            json!({ "from": [tenant], "ports": [{ "port": CLIENT_PORT }] })
        }));

        self.object(json!({
            "podSelector": labels::members(self.cluster),
            "policyTypes": ["Ingress", "Egress"],
            "ingress": ingress,
            "egress": [{ "to": members, "ports": [{ "port": PEER_PORT }] }],
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_lets_one_member_go_if_a_majority_remains() {
        let shared = Shared { cluster: "service-1", account: None };
        for (members, available) in [(1, 0), (2, 2), (3, 2), (4, 3), (5, 4), (28, 27)] {
            assert_eq!(shared.disruption_budget(members)["spec"]["minAvailable"], available);
        }
    }
}
