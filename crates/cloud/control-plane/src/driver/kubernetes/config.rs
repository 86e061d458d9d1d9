//! The `[kubernetes]` table of `cloud.toml`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;
use serde_json::{Map, Value};

/// Where and how the `kubernetes` driver runs HSMs.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KubernetesConfig {
    /// Names the API server and the credentials. Nothing is taken from the environment.
    pub kubeconfig: PathBuf,
    /// The namespace of the HSMs and the front ends.
    pub namespace: String,
    /// The image that holds `/usr/bin/casemate-hsmd`.
    pub image: String,
    /// Names of Secrets for pulling the image.
    #[serde(default)]
    pub image_pull_secrets: Vec<String>,
    /// The nodes' zones that stand for the availability zones `a`, `b` and so on. The list is
    /// repeated if it is shorter than the availability zones.
    #[serde(default)]
    pub zones: Vec<String>,
    /// The storage class of the HSMs' volumes. The default is the Kubernetes cluster's.
    pub storage_class: Option<String>,
    /// The size of a new HSM's volume.
    #[serde(default = "default_volume_size")]
    pub volume_size: String,
    /// The container's `resources`.
    #[serde(default)]
    pub resources: Map<String, Value>,
    /// Labels that an HSM's node must have.
    #[serde(default)]
    pub node_selector: BTreeMap<String, String>,
    /// The pod's `tolerations`.
    #[serde(default)]
    pub tolerations: Vec<Value>,
    /// Leaves the pods' user and group ids to an admission controller, as OpenShift requires.
    #[serde(default)]
    pub assigned_ids: bool,
    /// Admits an account's pods only as the cluster's security group allows.
    #[serde(default)]
    pub security_groups: bool,
    /// The size of each front end's volume, by the name of its claim. A smaller volume is expanded.
    #[serde(default)]
    pub front_end_volumes: BTreeMap<String, String>,
}

fn default_volume_size() -> String {
    "10Gi".to_owned()
}

impl KubernetesConfig {
    /// The nodes' zone for an availability zone such as `us-east-1b`.
    pub(super) fn node_zone(&self, zone: &str) -> Option<&String> {
        let index = usize::from(zone.bytes().last()?.saturating_sub(b'a'));
        self.zones.get(index.checked_rem(self.zones.len())?)
    }
}
