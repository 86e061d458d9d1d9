//! Repeats the reconciler's passes over a restored cluster until the cluster serves, or until it is
//! clear that it will not.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use casemate_sdk::admin::backup::RecoveryKey;

use super::Restorer;
use crate::context::error::{HostingError, Result, invalid};
use crate::deployment::monitor::Monitor;
use crate::deployment::plan::Recipient;
use crate::deployment::reason::Reason;
use crate::deployment::remedy::Remedy;
use crate::deployment::report::{Overall, Problem, Report, ServiceEnding};
use crate::reconciler::{TICK, tenant};

/// How long the restore of one cluster may take.
const TIMEOUT: Duration = Duration::from_secs(600);
/// How long a step may keep failing.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(90);

/// The result of restoring one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreOutcome {
    /// The cluster serves.
    Restored,
    /// Only the cluster's customer can unlock the backup. `DescribeClusters` tells them how.
    WaitsForCustomer,
    /// The cluster is under attested custody, and this driver has no host on which the customer
    /// could unlock the backup.
    WaitsForPool,
    /// The cluster was not restored, for this reason. The reconciler keeps trying.
    Failed(String),
}

impl Restorer {
    /// Runs passes over a service cluster until it serves.
    ///
    /// If a pool has too few free hosts for all HSMs, fewer are enough, because the keys are
    /// available once one HSM serves.
    pub(super) fn converge_service(
        &self,
        name: &str,
        keys: &[RecoveryKey],
        progress: &dyn Fn(&str),
    ) -> Result<()> {
        let service = self.passes.service(name, keys);
        let pass = |monitor: &mut Monitor| service.reconcile(true, monitor);

        let mut has_advised = false;
        let ending = self.converge(pass, |report| {
            if let Some(Problem { error: HostingError::NotPoolHost(host), .. }) = report.problem {
                return Some(Err(HostingError::NotPoolHost(host)));
            }

            let ending = report.ending_of_service();
            if ending == Some(ServiceEnding::OutdatedHosts) {
                return self.outdated_hosts_error(name).map(Err);
            }

            let is_short = report.lacks_capacity() && !report.pause.is_zero();
            if is_short
                && report.slots.is_empty()
                && let Some(host) = self.empty_host_without_pool_key()
            {
                return Some(Err(HostingError::NotPoolHost(host)));
            }
            if is_short && !std::mem::replace(&mut has_advised, true) {
                self.advise_on_hosts(name, progress);
            }
            ending.map(Ok)
        })??;

        if ending == ServiceEnding::Short {
            progress(&format!("{name} serves, and gets its other HSMs when hosts are free"));
        }
        Ok(())
    }

    fn empty_host_without_pool_key(&self) -> Option<Ipv4Addr> {
        let mut hosts = self.context.driver.inventory()?.hosts().ok()?.into_iter();
        hosts.find(|it| it.daemon.is_none() && it.pool_key_fault.is_some()).map(|it| it.address)
    }

    /// Returns the empty hosts that could take a service HSM if they had the current installation
    /// CA.
    fn outdated_hosts(&self) -> Vec<Ipv4Addr> {
        let hosts = self.context.driver.inventory().map(|pool| pool.outdated_vacancies(false));
        hosts.into_iter().flatten().map(|it| it.address).collect()
    }

    /// Returns the error that names the outdated empty hosts, or `None` if there are none.
    pub(super) fn outdated_hosts_error(&self, name: &str) -> Option<HostingError> {
        let hosts = self.outdated_hosts();
        let (&first, others) = hosts.split_first()?;
        Some(HostingError::OutdatedHosts { cluster: name.into(), first, others: others.into() })
    }

    /// Tells the operator how to free hosts for the cluster `name`.
    fn advise_on_hosts(&self, name: &str, progress: &dyn Fn(&str)) {
        progress(&format!("The pool has too few free hosts for {name}"));
        for host in self.outdated_hosts() {
            progress(&format!("To free a host, {}", Remedy::configure_host(host)));
        }

        for daemon in self.census.unrecorded_daemons().unwrap_or_default() {
            if daemon.set_aside && daemon.addresses.cluster.as_deref() == Some(name) {
                let address = daemon.addresses.provider_ip;
                let daemon = daemon.name;
                progress(&format!(
                    "`casemate-cloud pool release {address} --daemon {daemon}` frees a host and \
                     destroys the old data on it"
                ));
            }
        }
    }

    /// Runs passes over a customer's cluster until its outcome is known.
    pub(super) fn converge_tenant(&self, id: &str) -> RestoreOutcome {
        let pass = |monitor: &mut Monitor| {
            let report = tenant::reconcile(&self.passes, id, true, Recipient::Unchanged, monitor)?;
            report.ok_or_else(|| invalid("the cluster is deleted"))
        };

        let outcome = |report: &Report| match &report.advice {
            _ if report.backup.is_none() => Some(RestoreOutcome::Failed(
                "it has no backup, and starts again as an uninitialized cluster".into(),
            )),
            _ if report.overall == Overall::Converged => Some(RestoreOutcome::Restored),
            None if report.slots.is_empty()
                && !report.pause.is_zero()
                && report.problem.is_none() =>
            {
                Some(RestoreOutcome::Restored)
            }
            _ if report.blocked.contains(&Reason::NeedsAttestedHosts) => {
                Some(RestoreOutcome::WaitsForPool)
            }
            // Only the operator can configure a host, so waiting would not help. If the cluster
            // already serves, the reconciler adds the other HSMs later.
            _ if report.awaits_host_configuration() && report.serves() => {
                Some(RestoreOutcome::Restored)
            }
            _ if report.awaits_host_configuration() => {
                report.problem.as_ref().map(|it| RestoreOutcome::Failed(it.error.to_string()))
            }
            _ if report.lacks_capacity() => None,
            Some(_) => Some(RestoreOutcome::WaitsForCustomer),
            None => None,
        };

        self.converge(pass, outcome)
            .unwrap_or_else(|error| RestoreOutcome::Failed(error.to_string()))
    }

    /// Runs passes until `outcome` returns a value for a pass's report, or until a timeout.
    fn converge<T>(
        &self,
        pass: impl Fn(&mut Monitor) -> Result<Report>,
        mut outcome: impl FnMut(&Report) -> Option<T>,
    ) -> Result<T> {
        let start = Instant::now();
        let mut monitor = Monitor::default();
        monitor.unknown = self.census.take()?;

        let mut failing = None;
        loop {
            let (pause, problem) = match pass(&mut monitor) {
                Ok(report) => match outcome(&report) {
                    Some(outcome) => return Ok(outcome),
                    None => (report.pause, report.problem.map(|it| it.error)),
                },
                Err(error) => (TICK, Some(error)),
            };

            failing = problem.as_ref().map(|_| failing.unwrap_or_else(Instant::now));
            if start.elapsed() > TIMEOUT || failing.is_some_and(|it| it.elapsed() > FAILURE_TIMEOUT)
            {
                return Err(problem.unwrap_or_else(|| invalid("the HSMs did not become healthy")));
            }
            std::thread::sleep(pause);
        }
    }
}
