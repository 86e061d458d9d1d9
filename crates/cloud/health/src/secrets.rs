//! What the thief of a front end's disk would find, and whether its seal still opens.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use casemate_aws_wire::UnixSeconds;
use casemate_control_plane::seal_report::SealReport;
use serde::{Deserialize, Serialize};

use crate::observation::Observation;
use crate::row::Answer;

/// Three of the intervals of `casemate-unseal.service`.
const REPORT_AGE_MAX: Duration = Duration::from_mins(15);

/// How one front end's machine keeps its secrets. Each front end announces this.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Secrets {
    /// How the credentials file is kept.
    pub credentials: Storage,
    /// Whether the operator has set `disk_encrypted`, which covers all disks and the swap.
    pub is_disk_encrypted: bool,
    /// The other files on a disk that hold a secret in plaintext.
    pub plaintext_files: Vec<String>,
    /// The swap areas without encryption. Absent if they cannot be listed.
    pub unencrypted_swap: Option<Vec<String>>,
    /// Absent unless the host has a machine key.
    pub seal: Option<Seal>,
}

/// How a credentials file is kept.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Storage {
    /// On a disk, in plaintext.
    Plaintext,
    /// Encrypted for the machine key.
    Sealed,
    /// In memory or in a Kubernetes Secret, and so copied from a place that a front end cannot see.
    #[default]
    #[serde(other)]
    Elsewhere,
}

/// What `casemate-unseal.service` has last reported.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Seal {
    /// `tpm`, `tang` or `passphrase`.
    pub provider: Option<String>,
    /// Whether the disk has held plaintext secrets. Absent if that cannot be read.
    pub had_plaintext: Option<bool>,
    /// Those that are known by name. Release 0.8 reads only `had_plaintext`, so that is set too.
    pub exposed: Vec<String>,
    /// The names of the bindings. That of a Tang server is its URL.
    pub bindings: Vec<String>,
    /// Why each failing binding does not release the machine key.
    pub failures: BTreeMap<String, String>,
    /// Set if the report is missing or too old.
    pub report_failure: Option<String>,
}

impl Seal {
    /// What `report` says at the time `now`.
    #[must_use]
    pub fn of(report: SealReport, now: UnixSeconds) -> Self {
        let is_old = now.abs_diff(report.time) > REPORT_AGE_MAX;
        let old = || "casemate-unseal has not reported for more than 15 minutes".into();
        Self {
            provider: Some(report.provider),
            had_plaintext: Some(report.had_plaintext),
            exposed: Vec::new(),
            bindings: report.bindings,
            failures: report.failures,
            report_failure: is_old.then(old),
        }
    }
}

/// `None` unless the binding is a URL with an address and a port.
pub(crate) fn tang_address(binding: &str) -> Option<IpAddr> {
    let (host, _port) = binding.split_once("://")?.1.rsplit_once(':')?;
    host.trim_matches(['[', ']']).parse().ok()
}

/// The seals of the pool's machines that have no front end, by host name, or else by address.
pub(crate) fn of_other_machines(seen: &Observation) -> BTreeMap<String, Seal> {
    let front_ends = all(seen).map(|it| it.0).chain(seen.missing_front_ends.keys().map(|it| &**it));
    let covered = BTreeSet::from_iter(front_ends.filter_map(|name| name.split('/').next()));
    let reports = seen.hosts.iter().flatten().filter_map(|it| it.seal.as_ref());
    let reports = reports.filter(|it| !covered.contains(it.machine.as_str()));
    let unread = seen.hosts.iter().flatten().filter_map(|it| {
        let cause = format!("its report cannot be read: {}", it.seal_failure.as_ref()?);
        Some((it.address.to_string(), Seal { report_failure: Some(cause), ..Seal::default() }))
    });
    let read = reports.map(|it| (it.machine.clone(), Seal::of(it.clone(), seen.time)));
    read.chain(unread).collect()
}

/// This front end and the other running ones, by name, with what is known of their secrets.
fn all(seen: &Observation) -> impl Iterator<Item = (&str, Option<&Secrets>)> {
    let others = seen.front_ends.iter().filter(|(name, _)| **name != seen.front_end);
    let others = others.map(|(name, it)| (name.as_str(), it.secrets.as_ref()));
    [(seen.front_end.as_str(), seen.secrets.as_ref())].into_iter().chain(others)
}

pub(crate) fn known(seen: &Observation) -> impl Iterator<Item = (&str, &Secrets)> {
    all(seen).filter_map(|(name, secrets)| Some((name, secrets?)))
}

fn doubt(name: &str, secrets: Option<&Secrets>) -> Option<String> {
    let Some(secrets) = secrets else { return Some(format!("{name} does not report on its disk")) };
    let unseen = if secrets.is_disk_encrypted {
        return None;
    } else if secrets.credentials == Storage::Elsewhere {
        "where its credentials are stored"
    } else if secrets.unencrypted_swap.is_none() {
        "its swap"
    } else if secrets.seal.as_ref().is_none_or(|it| it.had_plaintext.is_none()) {
        "what its disk has held"
    } else {
        return None;
    };
    Some(format!("{name} cannot see {unseen}"))
}

/// What keeps the claim from being yes without being a finding.
pub(crate) fn limitation(seen: &Observation) -> Option<(Answer, String)> {
    if seen.is_dev && !seen.secrets.as_ref().is_some_and(|it| it.is_disk_encrypted) {
        return Some((Answer::No, "a local cloud keeps its secrets in plaintext".into()));
    }
    // Without its own, the claim lacks evidence or the front end is of an earlier release.
    let own = seen.secrets.is_none().then(|| "this front end has not examined its disk".into());
    let missing = seen.missing_front_ends.keys().find(|it| !seen.front_ends.contains_key(*it));
    let missing = missing.filter(|_| !seen.has_pods()).map(|name| format!("{name} is missing"));
    let hosts = BTreeSet::from_iter(all(seen).filter_map(|(name, _)| name.split('/').next()));
    let stopped = seen.database_machines.as_ref().filter(|it| it.machines.len() > hosts.len());
    let stopped = stopped.map(|_| "a machine's front end is not running".into());
    let reason = own.or_else(|| all(seen).find_map(|(name, it)| doubt(name, it)));
    reason.or(missing).or(stopped).map(|it| (Answer::Unknown, it))
}
