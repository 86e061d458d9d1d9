//! Moves one cluster's daemons toward a [`plan::Plan`], one idempotent step at a time.
//!
//! ```text
//! monitor ──▶ observation ──▶ planner ──▶ step ──▶ executor
//!   I/O          pure           pure      data       I/O
//! ```
//!
//! A *pass* polls the daemons and takes the first step that is due. It derives everything from the
//! stored record and the daemons' answers, so it can follow a crash at any point. A rule that
//! cannot take its step gives a [`reason`], which the customer and the operator are shown.
//!
//! The *plan* lists the *slots* that the cluster should have: one for each HSM, and perhaps one for
//! a witness, which votes but holds no keys. The *record* lists the *instances*, which are the
//! daemons that fill those slots. An *incarnation* is the life of a cluster from its creation or
//! restore onwards. An *unknown* daemon is one that the driver has and no record names.
//!
//! A front end takes steps only while it holds the reconciler's lease, and the lease may expire
//! during one. The executor then stops before the next action. The new holder's first step raises
//! the record's revision, so the old holder can no longer save the record. Data is destroyed only
//! after the intent to destroy it has been saved.

mod executor;
pub(crate) mod monitor;
pub(crate) mod observation;
mod placement;
pub(crate) mod plan;
mod planner;
pub(crate) mod reason;
pub(crate) mod record;
pub(crate) mod remedy;
pub(crate) mod report;
#[cfg(test)]
mod simulation;
mod step;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use casemate_aws_wire::{UnixMillis, ids};
pub(crate) use executor::{most_advanced, take_backup};
use monitor::Monitor;
use observation::Observation;
pub(crate) use placement::claim_addresses;
use plan::{ClusterKind, ClusterResources, Plan};
use planner::{Decision, RULES, Setting, Situation};
use reason::Reason;
use record::{Deployment, Phase};
use report::{Problem, Report};

use self::executor::Executor;
use crate::context::Context;
use crate::context::error::{HostingError, Result, invalid};
use crate::pool::drains;

/// What the database has about one cluster's daemons.
pub(crate) struct Stored {
    record: Deployment,
    /// The pool hosts of these daemons that the operator has drained.
    drained: BTreeSet<Ipv4Addr>,
}

impl Stored {
    pub(crate) fn read(context: &Context, id: &str) -> Result<Self> {
        let found = context.run(context.database.get::<Deployment>(id))?;
        let record = Deployment { id: id.to_owned(), ..found.unwrap_or_default() };

        let hosts = record.instances.iter().map(|it| it.provider_ip);
        let drained = match context.driver.inventory() {
            Some(_) => context.run(drains::among(&context.database, hosts.collect()))?,
            None => BTreeSet::new(),
        };
        Ok(Self { record, drained })
    }
}

/// Runs one pass. A step that fails is reported and does not hold up the later rules.
pub(crate) fn reconcile(
    context: &Context,
    plan: &Plan,
    resources: &dyn ClusterResources,
    monitor: &mut Monitor,
) -> Result<Report> {
    let stored = Stored::read(context, &plan.id)?;
    let (seen, setting) = observe(context, plan, resources, &stored, monitor)?;
    let record = stored.record;

    let mut problem = protect(context, plan, &record, &seen).err().map(Problem::in_step("protect"));
    let mut executor = Executor { context, plan, resources, monitor, seen: &seen, record };
    let (mut acted, mut blocked) = (false, Vec::new());

    for &(name, rule) in RULES {
        let situation = Situation::new(plan, &executor.record, &seen, &setting);
        let outcome = match rule(&situation) {
            Decision::Step(step) => executor.perform(&step).map(|()| step.ends_pass),
            Decision::Idle => Ok(false),
            Decision::Blocked(reason) => {
                blocked.push(reason);
                Ok(false)
            }
        };
        match outcome {
            Ok(false) => {}
            Ok(true) => {
                acted = true;
                break;
            }
            Err(HostingError::Superseded) => return Err(HostingError::Superseded),
            Err(HostingError::Waiting(message)) => blocked.push(Reason::NeedsCustomer(message)),
            Err(HostingError::RecipientRefused(_)) => blocked.push(Reason::RecipientRefused),
            Err(error) => problem = problem.or(Some(Problem { step: name, error })),
        }
    }

    let situation = Situation::new(plan, &executor.record, &seen, &setting);
    Ok(Report::of(&situation, acted, blocked, problem))
}

/// Runs a read-only pass. Returns its report, or `None` if a step is due. Because no step is taken,
/// `stored` may be outdated.
pub(crate) fn inspect(
    context: &Context,
    plan: &Plan,
    resources: &dyn ClusterResources,
    stored: &Stored,
    monitor: &mut Monitor,
) -> Result<Option<Report>> {
    let (seen, setting) = observe(context, plan, resources, stored, monitor)?;
    let situation = Situation::new(plan, &stored.record, &seen, &setting);

    let mut blocked = Vec::new();
    for (_, rule) in RULES {
        match rule(&situation) {
            Decision::Step(_) => return Ok(None),
            Decision::Idle => {}
            Decision::Blocked(reason) => blocked.push(reason),
        }
    }

    let problem =
        protect(context, plan, &stored.record, &seen).err().map(Problem::in_step("protect"));
    Ok(Some(Report::of(&situation, false, blocked, problem)))
}

fn observe(
    context: &Context,
    plan: &Plan,
    resources: &dyn ClusterResources,
    stored: &Stored,
    monitor: &mut Monitor,
) -> Result<(Observation, Setting)> {
    let record = &stored.record;
    let seen = monitor.poll(context, record)?;
    monitor.log_failures(record, &seen);

    // A forged record must not have a service cluster treated, or deleted, as a customer's.
    let is_service = |it| seen.health(it).is_some_and(|health| !health.escrow_key.is_empty());
    if plan.kind != ClusterKind::Service && record.instances.iter().any(is_service) {
        return Err(invalid("its record names an HSM of a service cluster"));
    }

    let mut setting = setting(context, resources, stored, &seen)?;
    if setting.on_hosts && Situation::new(plan, record, &seen, &setting).needs_vacancies() {
        placement::add_vacancies(
            context,
            &mut setting.pool,
            seen.terms().or(plan.attested.as_ref()),
        )?;
        let rules = resources.address_rules()?;
        setting.pool.standby = rules.in_order(&setting.pool.standby);
        setting.pool.rules = rules;
    }
    Ok((seen, setting))
}

fn setting(
    context: &Context,
    resources: &dyn ClusterResources,
    stored: &Stored,
    seen: &Observation,
) -> Result<Setting> {
    let pool = context.driver.inventory().map(|it| placement::describe_pool(it, stored));
    let view = seen.view.as_ref();
    let may_raise =
        view.is_some_and(|it| it.status.possible_feature_level > it.status.feature_level);

    // Only a cluster that has yet to begin its rollback window asks the first service cluster, and
    // the window does not begin without an answer.
    let record = &stored.record;
    let is_restoring = record.instances.iter().any(|it| it.phase == Phase::Restoring);
    let asks = may_raise && (record.upgraded.is_none() || is_restoring);
    let installation_level = asks.then(|| resources.installation_level().ok()).flatten();
    let needs_time = may_raise && (!asks || installation_level.is_some());

    Ok(Setting {
        release: context.driver.release()?.to_owned(),
        ca_version: context.credentials.ca_version(),
        authority: context.credentials.newest_authority()?.public_key().to_vec(),
        network: context.config.network,
        on_hosts: pool.is_some(),
        pool: pool.unwrap_or_default(),
        grace: Duration::from_secs(context.config.grace_seconds),
        now: UnixMillis::now(),
        agreed_time: needs_time.then(|| resources.agreed_time()).flatten(),
        installation_level,
        suffix: ids::base32("", 6),
    })
}

/// Tells the driver how many members may have a vote, so that it can protect their majority.
fn protect(context: &Context, plan: &Plan, record: &Deployment, seen: &Observation) -> Result<()> {
    let members = record.instances.iter().filter(|it| match it.phase {
        Phase::Member | Phase::Leaving | Phase::Removed => true,
        Phase::Joining => seen.view.as_ref().is_some_and(|view| view.member(it).is_some()),
        Phase::Creating | Phase::Restoring | Phase::Destroying => false,
    });
    match members.count() {
        0 => Ok(()),
        members => Ok(context.driver.protect(&plan.id, plan.account.as_ref(), members)?),
    }
}
