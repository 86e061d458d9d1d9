//! What a thief would find on a front end's disk, and whether the machine could unseal its secrets
//! after a reboot.
//!
//! A sealed machine encrypts its secret files for a *machine key*. A *binding* releases that key
//! after a boot, and is a TPM, a Tang server or a passphrase.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use casemate_aws_wire::UnixSeconds;
use casemate_control_plane::seal_report::SealReport;
use serde::{Deserialize, Serialize};

use crate::observation::Observation;
use crate::row::Answer;

/// How old a report of `casemate-unseal.service` may be, which is three of its reporting intervals.
const REPORT_AGE_MAX: Duration = Duration::from_mins(15);

/// How a front end's machine stores its secrets. Each front end announces this to the others.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Secrets {
    /// How the credentials file is kept.
    pub credentials: Storage,
    /// Whether the operator has set `disk_encrypted`, which covers all disks and the swap.
    pub is_disk_encrypted: bool,
    /// The other files on a disk that hold a secret in plaintext.
    pub plaintext_files: Vec<String>,
    /// The swap areas that are not encrypted. It is absent if they cannot be listed.
    pub unencrypted_swap: Option<Vec<String>>,
    /// The state of the machine key. It is absent if the host has none.
    pub seal: Option<Seal>,
    /// The risks that no operator has accepted: who took each one and when, by its name.
    pub risks: BTreeMap<String, String>,
}

/// An operator's act that may have left a secret in other hands. No probe can tell whether it has,
/// so the risk is reported until an operator accepts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    /// The credentials were printed in plaintext.
    Export,
    /// The disk's free blocks may keep a seal that a former passphrase decrypts.
    FormerPassphrase,
}

impl Risk {
    /// Every kind of risk.
    pub const ALL: [Self; 2] = [Self::Export, Self::FormerPassphrase];

    /// How the name of each risk of this kind begins.
    #[must_use]
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::Export => "export-",
            Self::FormerPassphrase => "passphrase-",
        }
    }
}

/// How a credentials file is kept.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Storage {
    /// On a disk, in plaintext.
    Plaintext,
    /// Encrypted for the machine key.
    Sealed,
    /// In memory or in a Kubernetes Secret. The file was copied from a place that the front end
    /// cannot examine.
    #[default]
    #[serde(other)]
    Elsewhere,
}

/// The state of a machine key and its bindings, as `casemate-unseal.service` last reported it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Seal {
    /// `tpm`, `tang` or `passphrase`.
    pub provider: Option<String>,
    /// Whether the disk has ever held plaintext secrets. It is absent if that cannot be determined.
    pub had_plaintext: Option<bool>,
    /// The secrets that are known to have reached the disk in plaintext. Release 0.8 reads only
    /// `had_plaintext`, so that field is set as well.
    pub exposed: Vec<String>,
    /// The secret files that are in use, and whose content has been on the disk in plaintext. They
    /// open nothing on the disk, so replacing them is enough.
    pub exposed_files: BTreeSet<String>,
    /// The names of the bindings. A Tang server's binding is named by its URL.
    pub bindings: Vec<String>,
    /// Why each failing binding does not release the machine key.
    pub failures: BTreeMap<String, String>,
    /// Why the report cannot be used, if it is missing or too old.
    pub report_failure: Option<String>,
}

impl Seal {
    /// Converts `report`, and marks it as failed if it is too old at the time `now`.
    #[must_use]
    pub fn of(report: SealReport, now: UnixSeconds) -> Self {
        let is_old = now.abs_diff(report.time) > REPORT_AGE_MAX;
        let old = || "casemate-unseal has not reported for more than 15 minutes".into();
        Self {
            provider: Some(report.provider),
            had_plaintext: Some(report.had_plaintext),
            exposed: Vec::new(),
            exposed_files: report.exposed_files.into_iter().collect(),
            bindings: report.bindings,
            failures: report.failures,
            report_failure: is_old.then(old),
        }
    }
}

/// Returns the IP address in a Tang server's URL, or `None` if `binding` is not a URL with an IP
/// address and a port.
pub(crate) fn tang_address(binding: &str) -> Option<IpAddr> {
    let (host, _port) = binding.split_once("://")?.1.rsplit_once(':')?;
    host.trim_matches(['[', ']']).parse().ok()
}

/// Returns the seals of the pool's machines that run no front end, by host name. A machine whose
/// report cannot be read is listed by its address.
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

/// Lists this front end and the other running front ends by name, each with what it has reported
/// about its secrets.
fn all(seen: &Observation) -> impl Iterator<Item = (&str, Option<&Secrets>)> {
    let others = seen.front_ends.iter().filter(|(name, _)| **name != seen.front_end);
    let others = others.map(|(name, it)| (name.as_str(), it.secrets.as_ref()));
    [(seen.front_end.as_str(), seen.secrets.as_ref())].into_iter().chain(others)
}

pub(crate) fn known(seen: &Observation) -> impl Iterator<Item = (&str, &Secrets)> {
    all(seen).filter_map(|(name, secrets)| Some((name, secrets?)))
}

/// Explains what is unknown about a front end's disk, if anything.
fn uncertainty(name: &str, secrets: Option<&Secrets>) -> Option<String> {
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

/// Returns why the claim about a stolen disk cannot be answered with yes, in the cases that raise
/// no finding: a local test cloud, or a disk whose state is unknown.
pub(crate) fn limitation(seen: &Observation) -> Option<(Answer, String)> {
    if seen.is_dev && !seen.secrets.as_ref().is_some_and(|it| it.is_disk_encrypted) {
        return Some((Answer::No, "a local cloud keeps its secrets in plaintext".into()));
    }

    // This front end lacks its own report if it has not examined its disk yet, or is of an earlier
    // release.
    let own = seen.secrets.is_none().then(|| "this front end has not examined its disk".into());
    let missing = seen.missing_front_ends.keys().find(|it| !seen.front_ends.contains_key(*it));
    let missing = missing.filter(|_| !seen.has_pods()).map(|name| format!("{name} is missing"));
    let hosts = BTreeSet::from_iter(all(seen).filter_map(|(name, _)| name.split('/').next()));
    let stopped = seen.database_machines.as_ref().filter(|it| it.machines.len() > hosts.len());
    let stopped = stopped.map(|_| "a machine's front end is not running".into());

    let reason = own.or_else(|| all(seen).find_map(|(name, it)| uncertainty(name, it)));
    reason.or(missing).or(stopped).map(|it| (Answer::Unknown, it))
}
