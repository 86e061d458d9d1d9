//! The evidence that each claim needs.
//!
//! A piece of evidence is the success of a probe that the front end repeats. If it is missing or
//! too old, its claims are answered with "unknown". So even a fault for which the table has no
//! finding keeps a claim from being answered with "yes".

use crate::observation::Observation;
use crate::row::Claim::{self, Safe, Served, Survives, SurvivesTheft};

/// A probe that must have succeeded recently for some claims to hold.
#[derive(Debug, PartialEq, Eq)]
pub struct Evidence {
    /// The probe's key in [`Observation::evidence`].
    pub id: &'static str,
    pub(crate) claims: &'static [Claim],
    pub(crate) age_seconds_max: u64,
    /// The probe in words, which complete the sentence "there is no recent ...".
    pub(crate) what: &'static str,
}

macro_rules! evidence {
    ($($name:ident($id:literal, $claims:expr, $age:literal, $what:literal);)*) => {
        $(#[doc = concat!("The latest ", $what, ".")]
        pub const $name: Evidence =
            Evidence { id: $id, claims: &$claims, age_seconds_max: $age, what: $what };)*
        pub(crate) const ALL: &[Evidence] = &[$($name),*];
    };
}

evidence! {
    LISTENER("listener", [Served], 45, "handshake with the API's listener");
    KEY_USE("key_use", [Served], 30, "use of a key on each service cluster");
    COMMIT("commit", [Served], 30, "commit to the database");
    KEY_STORES("key_stores", [Served], 55, "probe of the custom key stores");
    CALLS("calls", [Served], 30, "count of failed calls");
    MEMBERS("members", [Served, Survives], 30, "survey of the service clusters");
    BACKUP("backup", [Safe], 30, "reading of the backup's lag");
    CHECKS("checks", [Safe], 30, "reading of the key check and the last drill");
    HISTORIES("histories", [Safe], 30, "search for lost writes");
    RECORDS("records", [Safe], 30, "reading of the refused records");
    STORE_DISK("store_disk", [Safe], 30, "check of the backup store's disk");
    CREDENTIALS("credentials", [Safe, SurvivesTheft], 30, "reading of the credentials");
    FRONT_ENDS("front_ends", [Survives, SurvivesTheft], 30, "list of the front ends");
    HOSTS("hosts", [Survives], 30, "list of the pool's hosts");
    STANDBYS("standbys", [Survives], 30, "list of the database's standbys");
    MACHINES("database_machines", [Survives], 30, "report on Patroni and etcd");
}

impl Evidence {
    pub(crate) fn is_recent(&self, seen: &Observation) -> bool {
        let age = seen.evidence.get(self.id).and_then(|it| it.age_seconds);
        age.is_some_and(|age| age <= self.age_seconds_max)
    }
}

/// Describes the first piece of evidence that `claim` lacks, if there is one. Evidence in
/// `already_reported` is skipped, because a finding already explains why it is missing.
pub(crate) fn lacking(
    seen: &Observation,
    claim: Claim,
    already_reported: &[Evidence],
) -> Option<&'static str> {
    let mut needed =
        ALL.iter().filter(|it| it.claims.contains(&claim) && !already_reported.contains(it));
    if let Some(stale) = needed.find(|it| !it.is_recent(seen)) {
        return Some(stale.what);
    }

    let is_shipped = |name| seen.backup.iter().any(|it| it.streams.contains_key(name));
    match claim {
        Safe if !seen.service_clusters.keys().all(is_shipped) => {
            Some("backup of each service cluster")
        }
        Safe if !seen.has_recent_key_check() => Some("check of the keys"),
        Safe if !seen.has_recent_read_back() => Some("read-back of the backup"),
        _ => None,
    }
}
