//! Maps the outcome of a pass to the states and messages of the API.

use casemate_sdk::provider::{Health, Lifecycle};

use crate::deployment::observation::View;
use crate::deployment::reason::NO_MAJORITY;
use crate::deployment::report::{Condition, Overall, Report};
use crate::driver::Machines;
use crate::model::{Certificates, Cluster, ClusterState, Custody, Hsm, HsmState, Mode};

pub(super) const fn custody(health: &Health) -> Custody {
    match (health.managed, &health.custody) {
        (true, _) => Custody::Managed,
        (false, None) => Custody::Customer,
        (false, Some(_)) => Custody::Attested,
    }
}

/// Discards the customer's certificate, so that `InitializeCluster` can be called again.
pub(super) fn uninitialize(cluster: &mut Cluster, message: &str) {
    cluster.state = ClusterState::Uninitialized;
    cluster.state_message = message.to_owned();
    cluster.certificates.cluster_certificate = None;
    cluster.trust_anchor = None;
}

/// Updates the states and messages of a cluster and its HSMs from the report of a pass.
pub(super) fn apply(cluster: &mut Cluster, report: &Report) {
    cluster.hsms.retain(|hsm| {
        hsm.state != HsmState::DeleteInProgress || report.slots.contains_key(&hsm.id)
    });

    if let Some(view) = report.view.as_ref().filter(|view| !view.health.authority.is_empty()) {
        cluster.custody = custody(&view.health);
        cluster.attestation = view.health.custody.as_ref().map(Into::into);
        cluster.mode = if view.status.fips_mode { Mode::Fips } else { Mode::NonFips };
    }

    let state = cluster_state(cluster.state, report);
    if state == ClusterState::Uninitialized && report.slots.is_empty() {
        uninitialize(cluster, "");
        cluster.certificates = Certificates::default();
    }

    // An uninitialized cluster keeps the reason why its initialization failed.
    if !matches!(state, ClusterState::Uninitialized | ClusterState::InitializeInProgress) {
        let degraded = (state == ClusterState::Degraded).then_some(NO_MAJORITY);
        let message = report.message.as_deref().or(report.advice.as_deref());
        cluster.state_message = message.or(degraded).unwrap_or_default().to_owned();
    }
    cluster.state = state;

    for hsm in &mut cluster.hsms {
        update_hsm(hsm, report.slots.get(&hsm.id), &cluster.state_message, report.lacks_capacity());
    }
}

/// Records the host of each HSM, and tells the customer which active HSMs share their machine.
pub(super) fn note_hosts(cluster: &mut Cluster, report: &Report, pool: Option<&Machines>) {
    for hsm in &mut cluster.hsms {
        // Without a pool, an HSM can lack an interface too: in a drill that restores a pool's
        // cluster.
        if let Some(host) = report.addresses.get(&hsm.id)
            && (pool.is_some() || hsm.interface_id().is_none())
        {
            hsm.set_host(*host);
        }
        if hsm.state == HsmState::Active && pool.is_some_and(|it| it.is_shared(hsm.host())) {
            "Runs on a machine that it shares with other HSMs.".clone_into(&mut hsm.state_message);
        }
    }
}

fn cluster_state(current: ClusterState, report: &Report) -> ClusterState {
    use ClusterState as State;
    let was_active = matches!(current, State::Active | State::UpdateInProgress | State::Degraded);
    let lifecycle = report.view.as_ref().and_then(View::lifecycle);
    let has_majority = report.view.as_ref().is_some_and(|view| view.health.has_majority);

    match current {
        State::DeleteInProgress if report.slots.is_empty() => State::Deleted,
        State::DeleteInProgress => current,
        _ if report.slots.is_empty() || current == State::CreateInProgress => {
            if report.backup.is_some() { State::Active } else { State::Uninitialized }
        }
        _ if lifecycle == Some(Lifecycle::Initialized) => State::Initialized,
        _ if !was_active && lifecycle != Some(Lifecycle::Active) => current,
        _ if report.overall == Overall::NoMajority => State::Degraded,
        State::Degraded if !has_majority => current,
        _ if report.overall == Overall::Upgrading => State::UpdateInProgress,
        _ => State::Active,
    }
}

fn update_hsm(
    hsm: &mut Hsm,
    condition: Option<&Condition>,
    cluster_message: &str,
    lacks_capacity: bool,
) {
    let (state, message) = match (hsm.state, condition) {
        (HsmState::DeleteInProgress, _) => (hsm.state, cluster_message),
        (_, Some(Condition::Settling)) => return,
        (_, Some(Condition::Ready)) => (HsmState::Active, ""),
        (HsmState::CreateInProgress, Some(Condition::OutOfService(why))) => {
            (hsm.state, why.as_str())
        }
        (_, Some(Condition::OutOfService(why))) => (HsmState::Degraded, why.as_str()),
        (_, None) if lacks_capacity => (hsm.state, cluster_message),
        (_, None) => (hsm.state, "Joins when the cluster is active."),
    };
    (hsm.state, hsm.state_message) = (state, message.to_owned());
}
