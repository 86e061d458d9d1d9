//! Decides which recorded exposures would still help a thief of the disk. This module does no I/O.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// One exposure, stored as one line of the record. An entry that names no recovery key, machine
/// key or private key is permanent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// A description of the secret and where it was, for the operator.
    pub(super) what: String,
    /// If set, the secret gives access to the installation that has or had the recovery key with
    /// this fingerprint.
    pub(super) recovery_key: Option<String>,
    /// Set if the secret is a file with that recovery key, or with a share of it.
    pub(super) share: Option<Share>,
    /// If set, the secret gives access to whatever is sealed under the machine key with this id.
    pub(super) machine_key: Option<String>,
    /// If set, the secret is the private key with this digest, which opens nothing on the disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) private_key: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Share {
    pub(super) number: u8,
    pub(super) threshold: u8,
}

impl Entry {
    pub(super) const fn permanent(what: String) -> Self {
        Self { what, recovery_key: None, share: None, machine_key: None, private_key: None }
    }

    fn opens(&self, recovery_keys: &[String], machine_key: &str) -> bool {
        self.recovery_key.is_none() && self.machine_key.is_none() && self.private_key.is_none()
            || self.recovery_key.as_ref().is_some_and(|it| recovery_keys.contains(it))
            || self.machine_key.as_deref() == Some(machine_key)
    }

    /// Whether enough different shares of the same recovery key are exposed to rebuild it. Always
    /// true for an entry that is not a share.
    fn has_enough_shares(&self, all: &[Self]) -> bool {
        let of_same_key = all.iter().filter(|it| it.recovery_key == self.recovery_key);
        let numbers = BTreeSet::from_iter(of_same_key.filter_map(|it| Some(it.share?.number)));
        self.share.is_none_or(|it| numbers.len() >= it.threshold.into())
    }
}

/// Describes the entries that still give access to an installation that has or had these recovery
/// keys, on a host with this machine key.
pub(super) fn still_open(
    all: &[Entry],
    recovery_keys: &[String],
    machine_key: &str,
) -> Vec<String> {
    let open = all.iter().filter(|it| it.opens(recovery_keys, machine_key));
    let open = open.filter(|it| it.has_enough_shares(all)).map(|it| it.what.clone());
    Vec::from_iter(BTreeSet::from_iter(open))
}

/// Returns permanent versions of the entries that expose this machine key alone.
///
/// They are added once credentials are written under the key. Replacing the key no longer helps
/// then, because the old credentials file stays in the disk's free blocks.
pub(super) fn weaknesses(all: &[Entry], machine_key: &str) -> Vec<Entry> {
    let is_weakness =
        |it: &&Entry| it.recovery_key.is_none() && it.machine_key.as_deref() == Some(machine_key);
    all.iter().filter(is_weakness).map(|it| Entry::permanent(it.what.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(key: &str, number: u8, threshold: u8) -> Entry {
        Entry {
            what: format!("{key}-{number}"),
            recovery_key: Some(key.into()),
            share: Some(Share { number, threshold }),
            machine_key: Some("first".into()),
            private_key: None,
        }
    }

    #[test]
    fn a_recovery_key_counts_until_both_the_installation_and_the_machine_key_are_new() {
        let all = [share("old", 1, 1)];
        let rotated = ["new".to_owned(), "old".to_owned()];
        assert_eq!(still_open(&all, &rotated, "second"), ["old-1"]);
        assert_eq!(still_open(&all, &rotated[..1], "first"), ["old-1"]);
        assert!(still_open(&all, &rotated[..1], "second").is_empty());
    }

    #[test]
    fn shares_count_once_enough_different_ones_of_one_key_are_exposed() {
        let mut all = vec![share("a", 1, 2), share("a", 1, 2), share("b", 2, 2)];
        assert!(still_open(&all, &[], "first").is_empty());
        all.push(share("a", 3, 2));
        assert_eq!(still_open(&all, &[], "first"), ["a-1", "a-3"]);
    }

    #[test]
    fn a_private_key_opens_nothing_on_the_disk() {
        let all = [Entry { private_key: Some("digest".into()), ..Entry::permanent("key".into()) }];
        assert!(still_open(&all, &["old".into()], "first").is_empty());
    }

    #[test]
    fn a_weak_binding_ends_with_its_machine_key_unless_credentials_were_under_it() {
        let weak = Entry { machine_key: Some("first".into()), ..Entry::permanent("weak".into()) };
        let mut all = vec![weak, share("a", 1, 2)];
        assert_eq!(still_open(&all, &[], "first"), ["weak"]);

        all.extend(weaknesses(&all, "second"));
        assert!(still_open(&all, &[], "second").is_empty());
        all.extend(weaknesses(&all, "first"));
        assert_eq!(still_open(&all, &[], "second"), ["weak"]);
    }
}
