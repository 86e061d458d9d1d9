//! Asks one host of each machine whether that machine could unseal itself after a boot.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::hosts::{Hosts, Survey, ask_each};
use crate::seal_report::SealReport;

/// A machine tests its bindings every few minutes.
const AGE_MAX: Duration = Duration::from_secs(30);

type Reports = BTreeMap<Ipv4Addr, SealReport>;

#[derive(Default)]
pub(super) struct Seals(Mutex<Option<(Instant, Reports)>>);

impl Seals {
    /// By the address of the host that has passed the report on.
    pub(super) fn reports(&self, hosts: &Hosts, survey: &Survey) -> Reports {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, reports)) = last.as_ref().filter(|(at, _)| at.elapsed() < AGE_MAX) {
            return reports.clone();
        }
        let mut machines = BTreeSet::new();
        let answering = survey.iter().filter(|(_, host)| host.is_ok()).map(|(entry, _)| entry);
        let asked = answering.filter(|it| it.machine.as_ref().is_none_or(|it| machines.insert(it)));
        let answers = ask_each(&Vec::from_iter(asked.cloned()), |address| {
            let report = hosts.connect(address, "")?.seal_report().map_err(io::Error::other)?;
            Ok(serde_json::from_slice::<SealReport>(&report)?)
        });
        let reports =
            answers.into_iter().filter_map(|(it, report)| Some((it.address, report.ok()?)));
        last.insert((Instant::now(), reports.collect())).1.clone()
    }
}
