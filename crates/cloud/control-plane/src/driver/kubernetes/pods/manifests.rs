//! The Kubernetes objects of one daemon.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;

use casemate_local::DaemonConfig;
use serde_json::{Value, json};

use super::KubernetesConfig;
use super::labels::{self, CLUSTER_LABEL, INSTANCE_LABEL, ROLE_LABEL};
use crate::driver::{CLIENT_PORT, Launch, PEER_PORT, PROVIDER_PORT};

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

pub(super) const CONFIG_FILE: &str = "hsmd.toml";
const CONFIG_DIRECTORY: &str = "/etc/casemate";
/// The secrets are kept out of `/etc`, because the daemon's resolver process may read that.
const SECRET_DIRECTORY: &str = "/run/secrets/casemate";
const PROBE_DIRECTORY: &str = "/run/casemate";
const VOLUME_DIRECTORY: &str = "/var/lib/casemate";
const USER: u32 = 65_532;

pub(super) fn client_service_name(instance: &str) -> String {
    format!("{instance}-client")
}

pub(super) struct Manifests<'a> {
    pub(super) config: &'a KubernetesConfig,
    pub(super) launch: &'a Launch,
}

impl Manifests<'_> {
    fn labels(&self) -> Value {
        let mut labels = labels::of_cluster(&self.launch.cluster, self.launch.account.as_ref());
        labels[INSTANCE_LABEL] = json!(self.launch.name);
        labels[ROLE_LABEL] = json!(if self.launch.witness { "witness" } else { "hsm" });
        labels
    }

    fn metadata(&self) -> Value {
        json!({ "name": self.launch.name, "labels": self.labels() })
    }

    pub(super) fn volume_claim(&self) -> Value {
        let mut spec = json!({
            "accessModes": ["ReadWriteOnce"],
            "resources": { "requests": { "storage": self.config.volume_size } },
        });
        if let Some(class) = &self.config.storage_class {
            spec["storageClassName"] = json!(class);
        }
        json!({ "metadata": self.metadata(), "spec": spec })
    }

    pub(super) fn secret(&self) -> Value {
        let Launch { tls, passphrase, .. } = self.launch;
        let files = json!({
            "ca.crt": tls.ca,
            "tls.crt": tls.certificate,
            "tls.key": **tls.key,
            "passphrase": ***passphrase,
        });
        json!({ "metadata": self.metadata(), "stringData": files })
    }

    pub(super) fn config_map(&self) -> io::Result<Value> {
        let launch = self.launch;
        let [ca, certificate, key, passphrase] = ["ca.crt", "tls.crt", "tls.key", "passphrase"]
            .map(|file| format!("{SECRET_DIRECTORY}/{file}"));
        let any = |port| format!("{}:{port}", Ipv4Addr::UNSPECIFIED);
        let provider = any(PROVIDER_PORT);
        let peer = format!("{}:{PEER_PORT}", launch.provider_ip);
        let probe = format!("{PROBE_DIRECTORY}/probe");

        let mut extra = toml::toml! {
            peer_advertise = peer
            probe_socket = probe
            sealing = { provider = "passphrase", file = passphrase }
            provider = { listen = provider, ca = ca, certificate = certificate, key = key }
        };
        if !launch.witness {
            extra
                .insert("advertise".into(), format!("{}:{CLIENT_PORT}", launch.client_ip()).into());
        }

        let config = DaemonConfig {
            listen: (!launch.witness).then(|| any(CLIENT_PORT)),
            peer_listen: Some(any(PEER_PORT)),
            zone: Some(launch.zone.clone()),
            witness: launch.witness,
            bootstrap: launch.bootstrap.clone(),
            extra,
        };

        // Use a subdirectory, because the volume's root may hold `lost+found`.
        let table = config.to_table(&Path::new(VOLUME_DIRECTORY).join("data"));
        let text = table.map_err(io::Error::other)?.to_string();
        Ok(json!({ "metadata": self.metadata(), "data": { CONFIG_FILE: text } }))
    }

    /// The daemon's Services: one with its address in the provider's network, and one with the
    /// address of its network interface, if it has an interface.
    pub(super) fn services(&self) -> Vec<Value> {
        let Launch { name, provider_ip, interface, witness, .. } = self.launch;
        let client = ("client", CLIENT_PORT);
        let mut ports = vec![("peer", PEER_PORT), ("provider", PROVIDER_PORT)];
        ports.extend((interface.is_none() && !witness).then_some(client));
        let eni =
            interface.iter().map(|it| self.service(&client_service_name(name), it.ip, &[client]));
        eni.chain([self.service(name, *provider_ip, &ports)]).collect()
    }

    fn service(&self, name: &str, address: Ipv4Addr, ports: &[(&str, u16)]) -> Value {
        let ports: Vec<_> =
            ports.iter().map(|(name, port)| json!({ "name": name, "port": port })).collect();
        let spec = json!({
            "clusterIP": address,
            // EKS allows egress to a Service only if the policy selects the Service's selector.
            "selector": { CLUSTER_LABEL: self.launch.cluster, INSTANCE_LABEL: self.launch.name },
            "ports": ports,
            // A daemon must be reachable to become ready, and may sign without a majority.
            "publishNotReadyAddresses": true,
        });
        json!({ "metadata": { "name": name, "labels": self.labels() }, "spec": spec })
    }

    /// A StatefulSet with one replica. Unlike a bare pod, it comes back after an eviction even
    /// while no front end runs.
    pub(super) fn stateful_set(&self) -> Value {
        let spec = json!({
            "replicas": 1,
            "serviceName": self.launch.name,
            "selector": { "matchLabels": { INSTANCE_LABEL: self.launch.name } },
            // The reconciler orders restarts, and must be able to stop a pod that is not ready.
            "podManagementPolicy": "Parallel",
            "updateStrategy": { "type": "OnDelete" },
            "template": { "metadata": { "labels": self.labels() }, "spec": self.pod() },
        });
        json!({ "metadata": self.metadata(), "spec": spec })
    }

    fn pod(&self) -> Value {
        let (config, name) = (self.config, &self.launch.name);
        let mut nodes = config.node_selector.clone();
        nodes.extend(config.node_zone(&self.launch.zone).map(|it| (ZONE_LABEL.into(), it.clone())));
        let members = labels::members(&self.launch.cluster);
        let apart = json!({ "labelSelector": members, "topologyKey": "kubernetes.io/hostname" });
        let pull_secrets = config.image_pull_secrets.iter().map(|name| json!({ "name": name }));

        json!({
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "imagePullSecrets": pull_secrets.collect::<Vec<_>>(),
            "nodeSelector": nodes,
            "tolerations": config.tolerations,
            "affinity": { "podAntiAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": [
                { "weight": 100, "podAffinityTerm": apart },
            ] } },
            "securityContext": security_context(config),
            "containers": [container(config)],
            "volumes": [
                { "name": "config", "configMap": { "name": name } },
                { "name": "secrets", "secret": { "secretName": name, "defaultMode": 0o440 } },
                { "name": "probe", "emptyDir": { "medium": "Memory" } },
                { "name": "data", "persistentVolumeClaim": { "claimName": name } },
            ],
        })
    }
}

pub(super) fn security_context(config: &KubernetesConfig) -> Value {
    let mut context = json!({
        "runAsNonRoot": true,
        "fsGroupChangePolicy": "OnRootMismatch",
        "seccompProfile": { "type": "RuntimeDefault" },
    });
    if !config.assigned_ids {
        for field in ["runAsUser", "runAsGroup", "fsGroup"] {
            context[field] = json!(USER);
        }
    }
    context
}

pub(super) fn container(config: &KubernetesConfig) -> Value {
    let program = "/usr/bin/casemate-hsmd";
    let file = format!("{CONFIG_DIRECTORY}/{CONFIG_FILE}");
    let probe = |kind: &str, period: u8, failures: u8| {
        json!({
            "exec": { "command": [program, "--config", file, "--probe", kind] },
            "periodSeconds": period,
            "timeoutSeconds": 10,
            "failureThreshold": failures,
        })
    };
    json!({
        "name": "hsmd",
        "image": config.image,
        "command": [program, "--config", file],
        "resources": config.resources,
        "readinessProbe": probe("ready", 3, 2),
        "livenessProbe": probe("live", 10, 6),
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"] },
        },
        "volumeMounts": [
            { "name": "config", "mountPath": CONFIG_DIRECTORY, "readOnly": true },
            { "name": "secrets", "mountPath": SECRET_DIRECTORY, "readOnly": true },
            { "name": "probe", "mountPath": PROBE_DIRECTORY },
            { "name": "data", "mountPath": VOLUME_DIRECTORY },
        ],
    })
}
