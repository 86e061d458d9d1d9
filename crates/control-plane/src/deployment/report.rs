//! The outcome of a pass, in terms that a customer can be shown.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use super::observation::View;
use super::planner::{NEEDS_RECIPIENT, Situation};
use super::record::{Instance, LastBackup, Phase};
use crate::site::error::HostingError;

/// Elections and restarts that are shorter than this do not show in the API.
const TOLERANCE: Duration = Duration::from_secs(3);
const BUSY_PAUSE: Duration = Duration::from_millis(100);
pub(crate) const IDLE_PAUSE: Duration = Duration::from_secs(1);
const UNLISTED: &str =
    "A member is not on the accept list, and serves until a listed host is free. ";

#[derive(PartialEq, Eq)]
pub(crate) enum Condition {
    Ready,
    /// In a short transition.
    Settling,
    OutOfService(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overall {
    /// Matches the plan, on the current release.
    Converged,
    Changing,
    Upgrading,
    NoMajority,
}

/// A step that failed.
pub(crate) struct Problem {
    pub(crate) step: &'static str,
    pub(crate) error: HostingError,
}

impl Problem {
    pub(crate) fn in_step(step: &'static str) -> impl Fn(HostingError) -> Self {
        move |error| Self { step, error }
    }
}

pub(crate) struct Report {
    pub(crate) view: Option<View>,
    pub(crate) overall: Overall,
    /// The slots that have a daemon, by id.
    pub(crate) slots: BTreeMap<String, Condition>,
    /// Where applications reach each of those slots.
    pub(crate) addresses: BTreeMap<String, Ipv4Addr>,
    pub(crate) backup: Option<LastBackup>,
    /// What the customer should do or know.
    pub(crate) advice: Option<String>,
    /// A failure, for the operator only.
    pub(crate) problem: Option<Problem>,
    /// When the next pass is due.
    pub(crate) pause: Duration,
}

impl Report {
    /// Whether a daemon waits for a free host.
    pub(crate) fn lacks_capacity(&self) -> bool {
        self.problem.as_ref().is_some_and(|it| matches!(it.error, HostingError::NoCapacity(_)))
    }

    pub(super) fn of(situation: &Situation<'_>, acted: bool, problem: Option<Problem>) -> Self {
        let instances = &situation.record.instances;
        let overall = overall(situation, acted);
        let stuck = problem.is_some() || overall == Overall::NoMajority;
        let (waiting, problem) = match problem {
            Some(Problem { error: HostingError::Waiting(message), .. }) => (Some(message), None),
            Some(problem @ Problem { error: HostingError::NoCapacity(_), .. }) => {
                let unlisted = situation.find(|it| situation.is_unlisted(it)).map(|_| UNLISTED);
                (Some(format!("{}{}", unlisted.unwrap_or_default(), problem.error)), Some(problem))
            }
            problem => (None, problem),
        };
        let unprotected =
            situation.working_view().filter(|it| it.status.backup_recipients.is_empty());
        // While a daemon is being replaced, its slot shows the new one, unless only the old one serves.
        let mut shown: Vec<_> = instances.iter().collect();
        shown.sort_by_key(|it| {
            let serves = it.phase == Phase::Member && situation.seen.is_healthy(it);
            (serves, it.phase != Phase::Destroying)
        });
        let slots = shown
            .iter()
            .map(|it| (it.slot.id.clone(), condition(situation, it, waiting.as_deref())))
            .collect();
        let addresses = shown.iter().map(|it| (it.slot.id.clone(), it.client_ip())).collect();
        let advice = waiting
            .or_else(|| instances.iter().find_map(|instance| approval(situation, instance)))
            .or_else(|| unprotected.map(|_| NEEDS_RECIPIENT.to_owned()));
        let calm = instances.is_empty() || situation.view.is_some_and(|it| situation.is_steady(it));
        let pause = match (acted, stuck || calm) {
            (true, _) => Duration::ZERO,
            (false, true) => IDLE_PAUSE,
            (false, false) => BUSY_PAUSE,
        };
        let backup = situation.record.backup.clone();
        Self {
            view: situation.view.cloned(),
            overall,
            slots,
            addresses,
            backup,
            advice,
            problem,
            pause,
        }
    }
}

fn overall(situation: &Situation<'_>, acted: bool) -> Overall {
    let outdated =
        situation.find(|it| it.phase == Phase::Member && situation.is_outdated(it)).is_some();
    let complete = situation.record.instances.len() == situation.plan.slots.len()
        && situation.view.is_some_and(|view| situation.is_steady(view));
    let is_changing = acted || situation.record.instances.len() > situation.plan.slots.len();
    let follows_list = is_changing && situation.find(|it| situation.is_unlisted(it)).is_some();
    if situation.seen.lacks_majority_for(TOLERANCE) {
        Overall::NoMajority
    } else if follows_list
        || outdated && situation.plan.may_upgrade
        || situation.find(|it| it.upgrading).is_some()
    {
        Overall::Upgrading
    } else if complete && !acted && !outdated {
        Overall::Converged
    } else {
        Overall::Changing
    }
}

/// The command that admits a daemon under customer custody.
fn approval(situation: &Situation<'_>, instance: &Instance) -> Option<String> {
    let view = situation.view.filter(|view| view.needs_approval())?;
    let waits = instance.phase == Phase::Joining && view.member(instance).is_none();
    let id = instance.member_id.as_ref().filter(|_| waits)?;
    let what = if instance.slot.witness { "The witness" } else { &instance.slot.id };
    Some(format!(
        "{what} needs your approval: casemate cluster add-hsm --hsm {id} \
         --customer-key FILE --customer-cert FILE"
    ))
}

fn condition(situation: &Situation<'_>, instance: &Instance, waiting: Option<&str>) -> Condition {
    let out = |message: &str| Condition::OutOfService(message.to_owned());
    let tolerance =
        if instance.upgrading { situation.setting.grace.max(TOLERANCE) } else { TOLERANCE };
    match instance.phase {
        Phase::Creating => out("Starting."),
        Phase::Restoring => out(waiting.unwrap_or("Restoring the backup.")),
        Phase::Joining => {
            out(approval(situation, instance).as_deref().unwrap_or("Joining the cluster."))
        }
        Phase::Leaving | Phase::Removed | Phase::Destroying => out("Being replaced."),
        Phase::Member if situation.seen.is_healthy(instance) => {
            if is_redundant(situation) {
                Condition::Ready
            } else {
                Condition::Settling
            }
        }
        Phase::Member if !situation.seen.unhealthy_for(instance, tolerance) => Condition::Settling,
        Phase::Member if situation.seen.health(instance).is_some() => out("Cannot accept writes."),
        Phase::Member => out("Unreachable."),
    }
}

/// A new HSM is reported only once the cluster has the fault tolerance that its size promises.
fn is_redundant(situation: &Situation<'_>) -> bool {
    situation.view.is_some_and(|view| {
        let wants_witness = situation.plan.slots.iter().any(|slot| slot.witness);
        let has_witness = view.status.hsms.iter().any(|member| member.witness && member.votes);
        let is_pair = view.status.hsms.iter().filter(|member| !member.witness).count() == 2;
        let awaits_witness = !view.needs_approval() && is_pair && wants_witness && !has_witness;
        !view.health.authority.is_empty() && view.has_all_voters() && !awaits_witness
    })
}
