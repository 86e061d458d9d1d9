//! The page of one cluster: its HSMs by zone with their live health, and a guide to the steps that
//! put the cluster into service.

use std::collections::BTreeSet;

use askama::Template;
use casemate_aws_wire::{Code, Error, Result};
use serde::Deserialize;
use serde_json::json;

use super::advice;
use super::clusters::{self, Cluster, Hsm};
use super::content::Content;
use crate::action::{Action, Stake, unknown_action};
use crate::context::{CLOUDHSM, Context};
use crate::format::{self, State, Time};
use crate::response::{self, Response};

const STEPS: [&str; 5] = ["Create", "Add an HSM", "Sign the CSR", "Activate", "Connect clients"];
/// The lowest top of the charts' scale, which keeps the chart of an idle cluster flat.
const CHART_RATE_MIN: f64 = 10.0;
const EXPIRY_WARNING_DAYS: i64 = 30;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Health {
    cluster: Cluster,
    custody: String,
    has_accept_list: bool,
    /// Whether the HSMs enforce the security group. It is `None` while an HSM has not confirmed the
    /// group's rules.
    security_group_enforced: Option<bool>,
    certificate_expiry: Option<Time>,
    members: Vec<Member>,
}

/// A running daemon of the cluster: an HSM, or the witness.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    /// Unset for the witness.
    hsm_id: Option<String>,
    availability_zone: String,
    health: State,
    leader: bool,
    connections: Option<u64>,
    request_rates: Vec<f64>,
    version: Option<String>,
    start_timestamp: Option<Time>,
    protection: Option<String>,
    measurement: Option<String>,
    image: Option<String>,
    unlisted: bool,
}

fn rate_text(rate: Option<f64>) -> String {
    rate.map_or_else(|| "–".into(), |rate| format::count(rate.ceil()))
}

impl Member {
    fn rate(&self) -> String {
        rate_text(self.request_rates.last().copied())
    }

    /// Returns the SVG points of the request rate's chart, in a box of 116 by 32. The newest rate
    /// is at the right edge, and `highest` is the top of the scale.
    fn chart(&self, highest: f64) -> String {
        let step = 116.0 / (self.request_rates.len().max(2) - 1) as f64;
        let point = |(age, rate): (u8, &f64)| {
            format!("{:.1},{:.1} ", 116.0 - f64::from(age) * step, 30.0 - 27.0 * rate / highest)
        };
        (0..u8::MAX).zip(self.request_rates.iter().rev()).map(point).collect()
    }
}

struct Zone<'a> {
    name: &'a str,
    hsms: Vec<&'a Hsm>,
    witness: Option<&'a Member>,
}

/// What the user must do, or wait for, next.
#[derive(PartialEq, Eq)]
enum Stage {
    AddHsm,
    AwaitHsm,
    SignCsr,
    AwaitCertificate,
    Activate,
    InService,
    Deleted,
}

#[derive(Template)]
#[template(path = "cluster.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    cluster: &'a Cluster,
    health: &'a Health,
    stage: Stage,
}

fn stage(cluster: &Cluster) -> Stage {
    let is = |name| cluster.state.is(name);
    let in_service = |hsm: &Hsm| !hsm.state.is("CREATE_IN_PROGRESS");
    match () {
        () if is("DELETED") || is("DELETE_IN_PROGRESS") => Stage::Deleted,
        () if cluster.hsms.is_empty() => Stage::AddHsm,
        () if is("INITIALIZE_IN_PROGRESS") => Stage::AwaitCertificate,
        () if is("INITIALIZED") => Stage::Activate,
        () if cluster.certificates.cluster_csr.is_some() => Stage::SignCsr,
        () if is("UNINITIALIZED") || !cluster.hsms.iter().any(in_service) => Stage::AwaitHsm,
        () => Stage::InService,
    }
}

impl Page<'_> {
    /// Returns the title of each step of the guide, with its CSS class: `done`, `current` or
    /// `open`.
    fn steps(&self) -> Vec<(&'static str, &'static str)> {
        let current = match self.stage {
            Stage::AddHsm | Stage::AwaitHsm => 1,
            Stage::SignCsr | Stage::AwaitCertificate => 2,
            Stage::Activate => 3,
            Stage::InService | Stage::Deleted => 4,
        };

        let class = |index: usize| match index.cmp(&current) {
            std::cmp::Ordering::Equal => "current",
            // An active cluster that has lost all its HSMs keeps its certificate and its users in
            // its backup, so those steps need not be repeated.
            _ if self.cluster.state.is("ACTIVE") && index < 4 => "done",
            std::cmp::Ordering::Less => "done",
            std::cmp::Ordering::Greater => "open",
        };

        STEPS.into_iter().enumerate().map(|(index, title)| (title, class(index))).collect()
    }

    fn is_attested(&self) -> bool {
        self.health.custody == "attested"
    }

    /// The address of the first active HSM. During the setup, that HSM has generated the cluster's
    /// key.
    fn first_address(&self) -> &str {
        let first = self.cluster.hsms.iter().find(|hsm| hsm.state.is("ACTIVE"));
        first.map_or("ADDRESS", |hsm| &hsm.eni_ip)
    }

    fn member(&self, hsm: &Hsm) -> Option<&Member> {
        self.health.members.iter().find(|member| member.hsm_id.as_ref() == Some(&hsm.hsm_id))
    }

    fn zones(&self) -> Vec<Zone<'_>> {
        let (hsms, members) = (&self.cluster.hsms, &self.health.members);
        let occupied = members.iter().map(|member| &member.availability_zone);
        let names: BTreeSet<_> = self.cluster.subnet_mapping.keys().chain(occupied).collect();
        let zones = names.into_iter().map(|name| Zone {
            name,
            hsms: hsms.iter().filter(|hsm| hsm.availability_zone == *name).collect(),
            witness: members.iter().find(|it| it.hsm_id.is_none() && it.availability_zone == *name),
        });
        zones.collect()
    }

    /// The zones that can take a new HSM, starting with the zone that has the fewest HSMs.
    fn placements(&self) -> Vec<&String> {
        let mut zones: Vec<_> = self.cluster.subnet_mapping.keys().collect();
        let hsms = &self.cluster.hsms;
        zones.sort_by_key(|zone| hsms.iter().filter(|it| it.availability_zone == **zone).count());
        zones
    }

    fn healthy_hsms(&self) -> usize {
        let members = self.cluster.hsms.iter().filter_map(|hsm| self.member(hsm));
        members.filter(|member| member.health.is("HEALTHY")).count()
    }

    fn total_rate(&self) -> String {
        let rates = self.health.members.iter().filter_map(|it| it.request_rates.last().copied());
        rate_text(rates.map(f64::ceil).reduce(|sum, rate| sum + rate))
    }

    /// The top of the scale, which all charts share so that the HSMs can be compared.
    fn highest_rate(&self) -> f64 {
        let rates = self.health.members.iter().flat_map(|member| &member.request_rates);
        rates.copied().fold(CHART_RATE_MIN, f64::max)
    }

    fn connections(&self) -> String {
        format::count(self.health.members.iter().filter_map(|it| it.connections).sum::<u64>())
    }

    fn expires_soon(&self) -> bool {
        self.health.certificate_expiry.is_some_and(|end| end.days_left() < EXPIRY_WARNING_DAYS)
    }

    fn configure_command(&self) -> String {
        let mut serving = Vec::from_iter(&self.cluster.hsms);
        serving.retain(|hsm| !hsm.state.is("CREATE_IN_PROGRESS"));
        // The last HSMs go on serving while their deletion waits for a backup.
        if !serving.iter().all(|hsm| hsm.state.is("DELETE_IN_PROGRESS")) {
            serving.retain(|hsm| !hsm.state.is("DELETE_IN_PROGRESS"));
        }
        let addresses: Vec<_> = serving.iter().map(|hsm| hsm.eni_ip.as_str()).collect();

        // The command has only a placeholder for the key's hash. The provider serves this page, so
        // the customer must get the hash from their own verification of the attestation.
        let key = if self.is_attested() { " --cluster-key-sha256 KEY" } else { "" };

        // The HSMs know the cluster by a different id, which the client would show without
        // `--cluster-id`.
        let (id, addresses) = (&self.cluster.cluster_id, addresses.join(" "));
        format!(
            "casemate configure --cluster-id {id} --hsm-ca-cert customerCA.crt{key} -a {addresses}"
        )
    }
}

async fn describe(cx: &Context<'_>, id: &str) -> Result<Health> {
    cx.call(CLOUDHSM, "DescribeClusterHealth", json!({ "ClusterId": id })).await
}

pub(super) async fn show(cx: &Context<'_>, id: &str) -> Result<Content> {
    let health = &describe(cx, id).await?;
    let cluster = &health.cluster;
    Content::new(cluster.title(), &Page { cx, cluster, health, stage: stage(cluster) })
}

pub(super) async fn csr(cx: &Context<'_>, id: &str) -> Result<Response> {
    let csr = describe(cx, id).await?.cluster.certificates.cluster_csr;
    let message = "A cluster has a CSR only from its first HSM's start until it is initialized.";
    let csr = csr.ok_or_else(|| Error::new(Code::NotFound, message))?;
    Ok(response::download(&format!("{id}.csr"), "application/pkcs10", csr))
}

/// Says what is lost with the HSM `id`. `cluster` is `None` if the caller may not describe it.
fn effect_of_deleting_hsm(cluster: Option<&Cluster>, id: &str) -> &'static str {
    let Some(cluster) = cluster else {
        return "The HSM is zeroized. If it is the last one, the cluster serves no client until you \
                add an HSM.";
    };
    let is = |state| cluster.state.is(state);

    if cluster.hsms.iter().any(|hsm| hsm.hsm_id != id && hsm.state.is("ACTIVE")) {
        "The HSM is zeroized, and its clients move to the other HSMs."
    } else if is("INITIALIZED") || is("INITIALIZE_IN_PROGRESS") {
        "The cluster's key is destroyed with its only HSM, because a cluster has no backup before \
         it is activated. The next HSM has a new key, which needs a new certificate."
    } else if is("UNINITIALIZED") {
        "The cluster's key is destroyed with its only HSM. The next HSM has a new CSR."
    } else {
        "No other HSM is active, so the cluster serves no client until you add one. The last HSM \
         is backed up first. The cluster's keys and users then exist only in its backups."
    }
}

async fn hsm_deletion(cx: &Context<'_>, cluster_id: &str, id: &str) -> Action {
    let cluster = clusters::find(cx, cluster_id).await;
    let hsm = cluster.iter().flat_map(|it| &it.hsms).find(|it| it.hsm_id == id);
    let zone = hsm.map(|it| format!(" in {}", it.availability_zone)).unwrap_or_default();
    let name = cluster.as_ref().map_or_else(|| cluster_id.into(), Cluster::full_name);

    let action =
        Action::new(CLOUDHSM, "DeleteHsm", json!({ "ClusterId": cluster_id, "HsmId": id }));
    let consequence = effect_of_deleting_hsm(cluster.as_ref(), id);
    let action = action.confirm("Delete HSM", &format!("{id}{zone} of {name}"), consequence);
    action.risking(Stake::KeyStore(cluster_id.into()))
}

pub(super) async fn action(cx: &Context<'_>, id: &str) -> Result<Action> {
    let form = cx.form;
    let call = |operation, mut input: serde_json::Value| {
        input["ClusterId"] = id.into();
        Action::new(CLOUDHSM, operation, input)
    };

    Ok(match form.text("action") {
        "add-hsm" => call("CreateHsm", json!({ "AvailabilityZone": form.text("zone") })),
        "delete-hsm" => hsm_deletion(cx, id, form.text("hsm")).await,
        "initialize" => {
            let (signed, anchor) = (form.lines("certificate"), form.lines("trust_anchor"));
            call("InitializeCluster", json!({ "SignedCert": signed, "TrustAnchor": anchor }))
        }
        "retention" => {
            let policy = json!({ "Type": "DAYS", "Value": form.days()?.to_string() });
            call("ModifyCluster", json!({ "BackupRetentionPolicy": policy }))
                .confirm(
                    "Change backup retention",
                    &clusters::name(cx, id).await,
                    &format!("Backups that are older than {} days will be deleted.", form.days()?),
                )
                .risking(Stake::KeyStore(id.into()))
        }
        "delete" => {
            let consequence = "The cluster and its security group are deleted. Its keys and users \
                               remain only in its backups, until those expire.";
            let action = call("DeleteCluster", json!({})).open("clusters");
            let action =
                action.confirm("Delete cluster", &clusters::name(cx, id).await, consequence);
            action.by_typing().risking(Stake::KeyStore(id.into()))
        }
        _ => return Err(unknown_action()),
    })
}
