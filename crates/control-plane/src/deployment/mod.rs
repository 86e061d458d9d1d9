//! Moves one cluster's daemons toward a [`plan::Plan`], one idempotent step at a time.
//!
//! A pass polls the daemons and takes the first step that is due. It derives everything from the
//! stored record and the daemons' answers, so it can follow a crash at any point.

mod backups;
mod daemons;
mod membership;
pub(crate) mod monitor;
mod pass;
pub(crate) mod plan;
pub(crate) mod record;
pub(crate) mod report;
mod upgrade;

use monitor::Monitor;
use pass::Pass;
use plan::{Custodian, Plan};
use report::Report;

use crate::site::Site;
use crate::site::error::{HostingError, Result};

/// In order of urgency. A step returns whether it acted.
const STEPS: [fn(&mut Pass<'_>) -> Result<bool>; 13] = [
    daemons::record_progress,
    daemons::start,
    daemons::destroy,
    membership::dissolve,
    membership::provision,
    membership::bind,
    backups::restore,
    membership::admit,
    membership::retire,
    membership::remove,
    backups::take_if_due,
    membership::release,
    upgrade::roll,
];

/// Runs one pass. A step that fails is reported and does not hold up the later ones.
pub(crate) fn reconcile(
    site: &Site,
    id: &str,
    plan: &Plan,
    custodian: &dyn Custodian,
    monitor: &mut Monitor,
) -> Result<Report> {
    let mut pass = Pass::begin(site, id, plan, custodian, monitor)?;
    let votes = |it: &&record::Instance| {
        let listed = pass.view.as_ref().is_some_and(|view| view.member(it).is_some());
        match it.phase {
            record::Phase::Member | record::Phase::Leaving | record::Phase::Removed => true,
            phase => phase == record::Phase::Joining && listed,
        }
    };
    let mut problem = match pass.record.instances.iter().filter(votes).count() {
        0 => None,
        members => site.driver.protect(id, plan.account.as_deref(), members).err().map(Into::into),
    };
    for step in STEPS {
        match step(&mut pass) {
            Ok(false) => {}
            Ok(true) => return Ok(Report::of(&pass, true, problem)),
            Err(HostingError::Superseded) => return Err(HostingError::Superseded),
            Err(error) => problem = problem.or(Some(error)),
        }
    }
    Ok(Report::of(&pass, false, problem))
}
