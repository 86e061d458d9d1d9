//! Implements [`Inventory`] for the pool: which hosts are free, what state each is in, and the
//! orders that wait for silent hosts.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;

use casemate_crypto::digest::sha256;
use casemate_iam::Activity;
use casemate_sdk::provider::{Claim, Connection, Custody, Host};
use serde_json::json;

use super::config::HostEntry;
use super::hosts::{ask_each, claim_named};
use super::orders::{Order, Task};
use super::{PoolDriver, drains};
use crate::driver::{HostReport, HostState, Inventory, Machines, PoolKeyFault, Vacancy};
use crate::network::{PROVIDER_POOL, allocations};

impl PoolDriver {
    /// Why a host gets no new daemon although it answers, if that is so.
    fn refusal_reason(&self, entry: &HostEntry, host: &Host) -> Option<String> {
        if host.attested != entry.attested {
            Some("its entry in `pool.hosts` has the wrong `attested`".into())
        } else if self.hosts.is_outdated(entry.address) {
            Some(format!(
                "it trusts a former installation CA: give it a new `casemate-cloud pool host-config {}`",
                entry.address
            ))
        } else {
            None
        }
    }

    /// Appliances have no pool key, because their configuration is not secret.
    fn pool_key_fault(&self, host: &Host) -> Option<PoolKeyFault> {
        let wanted = self.hosts.config.key_fingerprint().filter(|_| !host.attested)?;
        match host.pool_key_sha256.as_slice() {
            [] => Some(PoolKeyFault::Missing),
            found => (found != wanted).then_some(PoolKeyFault::Other),
        }
    }

    /// Asks a host whether it meets the accept list in `terms`. This is only the host's own word:
    /// the cluster's members verify the host later.
    fn check(&self, address: Ipv4Addr, terms: &Custody) -> io::Result<()> {
        let [name, cluster, zone] = ["check"; 3].map(str::to_owned);
        let claim = Claim { name, cluster, zone, custody: Some(terms.clone()), ..Claim::default() };
        self.hosts.connect(address, "")?.check_claim(claim).map_err(io::Error::other)
    }

    /// Tries to carry out a stored order. Returns whether the order is done or no longer needed.
    fn follow_up(&self, order: &Order, is_safe: &dyn Fn(&str) -> bool) -> io::Result<bool> {
        let survey = self.hosts.survey();
        let has_it = |(_, host): &&(HostEntry, Result<Host, String>)| {
            host.as_ref().is_ok_and(|host| claim_named(host, &order.daemon).is_some())
        };

        // The host may have a new address by now.
        let recorded = || survey.iter().find(|(entry, _)| entry.address == order.address);
        let (address, host) = match survey.iter().find(has_it).or_else(recorded) {
            None => match self.ask(order.address)? {
                None => return Ok(true),
                Some(Err(_)) => return Ok(false),
                Some(Ok(host)) => (order.address, host),
            },
            Some((_, Err(_))) => return Ok(false),
            Some((entry, Ok(host))) => (entry.address, host.clone()),
        };

        let Some(claim) = claim_named(&host, &order.daemon) else { return Ok(true) };
        if order.task == Task::Zeroize && !is_safe(&claim.cluster) {
            return Ok(false);
        }

        self.carry_out(&Order { address, task: order.task, daemon: order.daemon.clone() })?;
        if order.task == Task::Zeroize {
            tracing::info!(cluster = %claim.cluster, instance = %claim.name, step = %"zeroize", "maintenance");
            let details = json!({ "clusterId": claim.cluster, "host": address });
            Activity::service("casemate", "ZeroizeHost").details(details).record();
        }
        Ok(true)
    }
}

impl Inventory for PoolDriver {
    fn connect(&self, name: &str, address: Ipv4Addr) -> io::Result<Connection> {
        self.hosts.connect(address, name)
    }

    fn await_standby(&self, name: &str, address: Ipv4Addr) {
        self.await_restart(&Order { task: Task::Zeroize, daemon: name.to_owned(), address });
    }

    fn vacancies(&self, terms: Option<&Custody>) -> Vec<Vacancy> {
        let survey = self.hosts.survey();
        let free = survey.iter().filter(|(entry, host)| {
            let is_free = |it: &Host| {
                it.claim.is_none()
                    && self.refusal_reason(entry, it).is_none()
                    && self.pool_key_fault(it).is_none()
            };
            entry.attested == terms.is_some() && host.as_ref().is_ok_and(is_free)
        });
        let mut free: Vec<_> = free.map(|(entry, _)| entry.clone()).collect();

        if let Some(terms) = terms {
            let answers = ask_each(&free, |address| self.check(address, terms));
            free =
                answers.into_iter().filter(|(_, it)| it.is_ok()).map(|(entry, _)| entry).collect();
        }
        free.into_iter().map(|it| Vacancy { address: it.address, zone: it.zone }).collect()
    }

    fn current_vacancies(&self, terms: Option<&Custody>) -> Vec<Vacancy> {
        self.hosts.wait_for_expiry();
        self.vacancies(terms)
    }

    fn outdated_vacancies(&self, attested: bool) -> Vec<Vacancy> {
        let hosts =
            self.hosts.empty_and_outdated().into_iter().filter(|it| it.attested == attested);
        hosts.map(|it| Vacancy { address: it.address, zone: it.zone }).collect()
    }

    fn zone(&self, address: Ipv4Addr) -> Option<char> {
        self.hosts.entry(address).ok().map(|entry| entry.zone)
    }

    fn machines(&self) -> Machines {
        let mut machines = Machines::default();
        for host in &self.hosts.config.hosts {
            if let Some(name) = &host.machine {
                machines.add(host.address, name, host.attested);
            }
        }
        machines
    }

    fn hosts(&self) -> io::Result<Vec<HostReport>> {
        let survey = self.hosts.survey();
        let seals = self.seals.reports(&self.hosts, &survey);
        let allocated = self.run(allocations(&self.database, PROVIDER_POOL))?;
        let orders = self.run(Order::all(&self.database))?;
        let is_retired =
            |name: &str| orders.iter().any(|it| it.task == Task::Zeroize && it.daemon == name);
        let retired = self.hosts.credentials.retired_recovery_keys().map_err(io::Error::other)?;
        let retired = Vec::from_iter(retired.iter().map(|it| hex::encode(sha256(&[it]))));

        let report = |(entry, answer): &(HostEntry, Result<Host, String>)| {
            let HostEntry { address, zone, attested, .. } = *entry;
            let host = answer.as_ref().ok();
            let daemon = host.and_then(|it| Some(it.claim.as_ref()?.name.clone()));
            let fault = match answer {
                Ok(host) if host.failure.is_empty() || daemon.is_none() => {
                    self.refusal_reason(entry, host)
                }
                Ok(Host { failure: cause, .. }) | Err(cause) => Some(cause.clone()),
            };

            let pool_key = host.map(|it| hex::encode(&it.pool_key_sha256));
            let pool_key_fault = host.and_then(|it| self.pool_key_fault(it));
            let recipients = host.iter().flat_map(|it| &it.recipients_sha256);
            let recipients = Vec::from_iter(recipients.map(hex::encode));

            let declined = host.filter(|_| daemon.is_none()).map(|it| it.failure.clone());
            let drained = allocated.contains_key(&drains::owner(address));
            let holders = allocated.values().filter(|it| **it == address).count();
            let state = match &daemon {
                Some(name) if is_retired(name) => HostState::Retired,
                Some(_) if host.is_some_and(|it| it.running) => HostState::Running,
                Some(_) => HostState::Stopped,
                None if drained && holders == 1 => HostState::Drained,
                None if fault.is_some() || pool_key_fault.is_some() => HostState::Unusable,
                None if holders > 0 => HostState::Reserved,
                None => HostState::Free,
            };

            let version = host.map(|it| it.version.clone());
            HostReport {
                address,
                zone,
                machine: entry.machine.clone(),
                attested,
                state,
                daemon,
                version,
                fault,
                needs_config: host.is_some() && self.hosts.is_outdated(address),
                pool_key: pool_key.filter(|it| !it.is_empty()),
                pool_key_fault,
                names_retired_key: recipients.iter().any(|it| retired.contains(it)),
                recipients,
                declined: declined.filter(|it| !it.is_empty()),
                drained,
                set_aside: false,
                seal: seals.get(&address).and_then(|it| it.clone().ok()),
                seal_failure: seals.get(&address).and_then(|it| it.clone().err()),
            }
        };
        Ok(survey.iter().map(report).collect())
    }

    fn is_outdated(&self, address: Ipv4Addr) -> bool {
        self.hosts.is_outdated(address)
    }

    fn reload_credentials(&self, file: &Path) -> io::Result<()> {
        self.hosts.credentials.reload(file, |_| Ok(())).map_err(io::Error::other)
    }

    fn catch_up(&self, is_safe: &dyn Fn(&str) -> bool) -> io::Result<()> {
        let mut result = Ok(());
        for order in self.run(Order::all(&self.database))? {
            match self.follow_up(&order, is_safe) {
                Ok(true) => self.run(order.delete(&self.database))?,
                Ok(false) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }
}
