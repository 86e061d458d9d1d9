//! `DescribeClusterHealth`, the console's view of one cluster. It is authorized as
//! `DescribeClusters`.

use casemate_aws_wire::{Output, Result, Timestamp, UnixMillis, UnixSeconds};
use casemate_database::Record as _;
use casemate_iam::Call;
use casemate_sdk::admin::MemberHealth;
use casemate_sdk::provider::{Stage, Status};
use casemate_x509::{from_pem, parse_all};
use serde_json::{Value, json};

use super::access::{NO_TAGS, authorize, scope};
use super::input::not_found;
use super::output::{self, Shape};
use super::{CloudHsm, probes::Observation};
use crate::deployment::monitor::own_status;
use crate::deployment::observation::{member_health, member_id};
use crate::deployment::record::{Deployment, Instance, Phase};
use crate::hosts::reachability::{placed_hsms, read_report};
use crate::model::Cluster;

casemate_aws_wire::input! {
    struct Target {
        cluster_id: String,
    }
}

/// When the first of the certificates in `pem` expires.
fn expiry(pem: Option<&str>) -> Option<Timestamp> {
    let bundle = from_pem(pem?)?;
    let seconds = parse_all(&bundle)?.iter().map(|it| it.expiry()).min()?;
    Some(Timestamp(UnixSeconds(i64::try_from(seconds).ok()?).to_millis()))
}

fn is_leaving(instance: &Instance) -> bool {
    matches!(instance.phase, Phase::Leaving | Phase::Removed | Phase::Destroying)
}

fn condition(instance: &Instance, observation: &Observation) -> &'static str {
    let Some(health) = &observation.health else {
        return match instance.phase {
            _ if is_leaving(instance) => "LEAVING",
            Phase::Member if observation.checked.is_some() => "UNREACHABLE",
            Phase::Member => "CHECKING",
            _ => "STARTING",
        };
    };
    match (health.stage(), own_status(health).map(member_health)) {
        _ if is_leaving(instance) => "LEAVING",
        (Stage::Starting, _) => "STARTING",
        (Stage::Joining, _) => "JOINING",
        (Stage::Empty, _) => "RESTORING",
        (Stage::Member, _) if instance.slot.witness => "HEALTHY",
        (Stage::Member, Some(MemberHealth::Failed)) => "DISK_FAILED",
        (Stage::Member, Some(MemberHealth::ReadOnly)) => "DISK_FULL",
        (Stage::Member, Some(MemberHealth::Healthy)) if health.has_majority => "HEALTHY",
        (Stage::Member, _) => "NO_MAJORITY",
    }
}

/// Describes one member. `status` is the newest status of the cluster. Under attested custody it
/// has the protection that the other members verified, which takes precedence over the member's own
/// report.
fn member(instance: &Instance, observation: &Observation, status: Option<&Status>) -> Value {
    let health = observation.health.as_ref();
    let own = health.and_then(own_status);
    let mut members = status.into_iter().flat_map(|status| &status.hsms);
    let listed = members.find(|it| Some(member_id(&it.hsm)) == instance.member_id);
    let verified = listed.map(|it| (&it.protection, &it.measurement));
    let reported = health.map(|it| (&it.protection, &it.measurement));
    let host = verified.into_iter().chain(reported).find(|(protection, _)| !protection.is_empty());

    json!({
        "Protection": host.map(|(protection, _)| protection),
        "Measurement": host.map(|(_, it)| hex::encode(it)).filter(|it| !it.is_empty()),
        "Image": listed.map(|it| &it.image).filter(|it| !it.is_empty()),
        "Unlisted": listed.is_some_and(|it| it.unlisted),
        "HsmId": (!instance.slot.witness).then_some(&instance.slot.id),
        "AvailabilityZone": instance.slot.zone,
        "Health": condition(instance, observation),
        "Leader": own.is_some_and(|it| it.leader) && health.is_some_and(|it| it.has_majority),
        "Connections": own.map(|it| it.connections),
        "RequestRates": observation.rates,
        "Version": own.map(|it| &it.version),
        "StartTimestamp": (instance.started > UnixMillis::EPOCH).then_some(Timestamp(instance.started)),
    })
}

impl CloudHsm {
    /// Whether a cluster's security group is enforced. `None` if it should be enforced, but some
    /// HSM has not confirmed that it is.
    async fn group_enforcement(&self, deployment: &Deployment) -> Result<Option<bool>> {
        if self.driver.inventory().is_none() {
            return Ok(Some(self.driver.enforces_groups()));
        }
        let Some(report) = read_report(&self.database).await? else { return Ok(None) };
        if !report.enforced {
            return Ok(Some(false));
        }
        let mut hsms = placed_hsms(deployment.clone());
        Ok(hsms.all(|it| report.filtering.contains(&it.daemon)).then_some(true))
    }

    pub(super) async fn describe_health(&self, call: &Call<'_>, request: Target) -> Result<Output> {
        let Target { cluster_id } = request;
        authorize(call, "DescribeClusters", "*", NO_TAGS, NO_TAGS)?;
        let cluster = self.database.get::<Cluster>(&cluster_id).await?;
        let cluster = cluster.filter(|it| it.scope() == scope(call));
        let cluster = cluster.ok_or_else(|| not_found(&cluster_id))?;

        let deployment = self.database.get::<Deployment>(&cluster.id).await?.unwrap_or_default();
        let enforcement = self.group_enforcement(&deployment).await?;
        let mut instances = deployment.instances;
        // While a daemon is being replaced, its slot shows the new one.
        instances.sort_by_key(|it| (it.slot.id.clone(), is_leaving(it)));
        instances.dedup_by(|one, other| one.slot.id == other.slot.id);

        let observations = self.probes.observe(&instances).await;
        let statuses = observations.iter().filter_map(|it| it.health.as_ref()?.status.as_ref());
        let newest = statuses.max_by_key(|status| status.index);
        let members =
            instances.iter().zip(&observations).map(|(it, seen)| member(it, seen, newest));

        // Prefer the expiry that the HSMs report, because the customer renews the certificate
        // there, without the control plane.
        let renewed = newest.and_then(|it| i64::try_from(it.cluster_certificate_end).ok());
        let renewed = renewed.filter(|seconds| *seconds > 0);
        let installed = || expiry(cluster.certificates.cluster_certificate.as_deref());

        let result = Shape::new(json!({
            "SecurityGroupEnforced": enforcement,
            "Custody": cluster.custody,
            "HasAcceptList": cluster.attestation.is_some(),
            "CertificateExpiry":
                renewed.map(|seconds| Timestamp(UnixSeconds(seconds).to_millis())).or_else(installed),
            "Members": members.collect::<Value>(),
        }));
        call.reply(&result.with("Cluster", output::cluster(&cluster)))
    }
}
