//! What a cluster should look like, and what differs between customers' and service clusters.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::Ipv4Addr;
use std::time::Duration;

use casemate_aws_wire::{AccountId, UnixMillis};
use casemate_sdk::backup_chain::Link;
use casemate_sdk::limits::voters_among;
use casemate_sdk::provider::{Custody, Health, JoinRequest};
use zeroize::Zeroizing;

use super::observation::Unknown;
use super::record::Slot;
use crate::context::Context;
use crate::context::error::Result;
use crate::driver::Interface;
use crate::model::Hsm;
use crate::network::AddressRules;

/// Who owns a cluster, and who can decrypt its backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterKind {
    /// A cluster of the provider. The recovery key decrypts its backups.
    Service,
    /// A customer's cluster. The escrow key decrypts its backups.
    Managed,
    /// A customer's cluster. Only the customer can decrypt its backups.
    CustomerCustody,
}

/// The provider's key to which a cluster's backups should be encrypted.
#[derive(Clone)]
pub(crate) enum Recipient {
    /// The key is not known at the moment, so the cluster keeps its current recipient.
    Unchanged,
    Escrow(Vec<u8>),
    /// The recovery key. It replaces only a key in `retired`, so that a front end with old
    /// credentials cannot undo a rotation.
    Recovery {
        key: Vec<u8>,
        retired: Vec<Vec<u8>>,
    },
}

impl Recipient {
    /// The lowest feature level at which a cluster can replace its recipient.
    pub(crate) const ROTATION_LEVEL: u32 = 3;

    /// The recipient of a service cluster's backups.
    pub(crate) fn recovery(context: &Context) -> Result<Self> {
        // No root names a key for isolated scratch HSMs, whose backups nobody keeps.
        if context.config.isolation.is_some() {
            return Ok(Self::Unchanged);
        }

        let credentials = &context.credentials;
        let retired = credentials.retired_recovery_keys()?;
        Ok(Self::Recovery { key: credentials.recovery_key()?, retired })
    }

    /// The key that should replace `current`, if any.
    pub(crate) fn successor_of(&self, current: &[u8]) -> Option<&[u8]> {
        let key = match self {
            Self::Escrow(key) => key,
            Self::Recovery { key, retired } if retired.iter().any(|it| it == current) => key,
            Self::Recovery { .. } | Self::Unchanged => return None,
        };
        (!current.is_empty() && key != current).then_some(key)
    }
}

/// The desired state of one cluster.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Plan {
    /// The cluster's API id, or a service cluster's name.
    pub(crate) id: String,
    pub(crate) kind: ClusterKind,
    /// The last known custody terms, if the cluster is attested.
    pub(crate) attested: Option<Custody>,
    pub(crate) recipient: Recipient,
    /// Whether the cluster is being deleted.
    pub(crate) ending: bool,
    pub(crate) account: Option<AccountId>,
    pub(crate) fips: bool,
    /// The HSMs, oldest first, and then the witness.
    pub(crate) slots: Vec<Slot>,
    pub(crate) backup_interval: Duration,
    pub(crate) may_upgrade: bool,
    /// Set when a front end reconciles a service cluster. A front end does not have the recovery
    /// key, so it cannot restore that cluster's backups.
    pub(crate) lacks_recovery_key: bool,
}

impl Plan {
    /// Whether the plan includes `slot`. An HSM's zone is not compared, because an HSM that was
    /// adopted on a pool has its host's zone, which need not be the planned one.
    pub(super) fn wants(&self, slot: &Slot) -> bool {
        let is_same_hsm =
            |it: &Slot| !it.witness && it.id == slot.id && it.interface == slot.interface;
        self.slots.iter().any(|it| it == slot || is_same_hsm(it))
    }
}

/// Whether a witness raises the number of voters.
fn needs_witness(hsms: usize) -> bool {
    voters_among(hsms, true) > voters_among(hsms, false)
}

fn witness_slot(cluster: &str) -> String {
    format!("{cluster}-witness")
}

/// The host that a cluster's witness frees when the cluster grows to `hsms` HSMs. `None` if the
/// witness is still needed then, or if the host is also drained or reserved. `allocated` maps each
/// owner to the host that it has taken.
pub(crate) fn host_of_redundant_witness(
    cluster: &str,
    hsms: usize,
    allocated: &BTreeMap<String, Ipv4Addr>,
) -> Option<Ipv4Addr> {
    let slot = witness_slot(cluster);
    let (_, host) = allocated.iter().find(|(owner, _)| owner.starts_with(&slot))?;
    let holders = allocated.values().filter(|it| *it == host).count();
    (holders == 1 && !needs_witness(hsms)).then_some(*host)
}

/// Adds a witness where one is needed, in the zone with the fewest HSMs.
pub(crate) fn with_witness(cluster: &str, mut slots: Vec<Slot>, zones: &[String]) -> Vec<Slot> {
    let zone = zones.iter().min_by_key(|zone| slots.iter().filter(|it| it.zone == **zone).count());
    if let Some(zone) = zone.filter(|_| needs_witness(slots.len())).cloned() {
        slots.push(Slot { id: witness_slot(cluster), zone, interface: None, witness: true });
    }
    slots
}

/// A daemon that waits for a backup.
pub(crate) struct EmptyHsm<'a> {
    pub(crate) address: Ipv4Addr,
    pub(crate) health: &'a Health,
    pub(crate) identity: &'a JoinRequest,
}

/// What a cluster needs from its installation, such as its secrets and a place for backups.
pub(crate) trait ClusterResources {
    /// The passphrase that seals an instance at rest.
    fn passphrase(&self, instance: &str) -> Result<Zeroizing<String>>;
    /// The backup recipient under managed custody.
    fn escrow_key(&self) -> Result<Vec<u8>>;
    /// The pool key's approval of the move from the recipient `current` to [`Self::escrow_key`].
    /// Empty if there is none.
    fn approve_recipient(&self, _current: &[u8]) -> Result<Vec<u8>> {
        Ok(Vec::new())
    }
    /// Stores a verified backup of the cluster that `source` describes, and returns its name.
    fn store_backup(&self, backup: File, link: &Link, source: &Health) -> Result<String>;
    /// Records a further backup with the content of the last one, because the cluster is unchanged.
    fn repeat_backup(&self, _name: &str, _source: &Health) -> Result<()> {
        Ok(())
    }
    fn open_backup(&self, name: &str) -> Result<File>;
    /// Reports that the content with this name is missing or does not verify.
    fn note_damage(&self, _name: &str) -> Result<()> {
        Ok(())
    }
    /// Called once `newest` is recorded as the cluster's last backup.
    fn prune_backups(&self, _newest: &Link) -> Result<()> {
        Ok(())
    }
    /// The backup's key, encrypted for `target`; `None` if only the customer has it.
    fn unlock_backup(&self, header: &[u8], target: &EmptyHsm<'_>) -> Result<Option<Vec<u8>>>;
    /// The time, if the installation's clocks agree on it.
    fn agreed_time(&self) -> Option<UnixMillis>;
    /// The feature level below which the installation can no longer be rolled back.
    fn installation_level(&self) -> Result<u32>;
    /// Which hosts of a pool the cluster's HSMs may get.
    fn address_rules(&self) -> Result<AddressRules> {
        Ok(AddressRules::default())
    }
    /// Makes the plan want the slot of an unknown daemon.
    fn enlist(&self, _daemon: &Unknown) -> Result<()> {
        Ok(())
    }
}

impl From<&Hsm> for Slot {
    fn from(hsm: &Hsm) -> Self {
        Self {
            id: hsm.id.clone(),
            zone: hsm.zone.clone(),
            interface: hsm.interface_id().map(|id| Interface { id: id.to_owned(), ip: hsm.eni_ip }),
            witness: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_credentials_do_not_bring_a_retired_recovery_key_back() {
        let old = Recipient::Recovery { key: vec![1], retired: Vec::new() };
        let new = Recipient::Recovery { key: vec![2], retired: vec![vec![1]] };
        assert_eq!(new.successor_of(&[1]), Some(&[2][..]));
        assert_eq!((new.successor_of(&[2]), old.successor_of(&[2])), (None, None));
    }

    #[test]
    fn a_witness_gives_its_host_only_to_an_hsm_that_makes_it_redundant() {
        let host = Ipv4Addr::LOCALHOST;
        let mut allocated = BTreeMap::from([("own-witness-abcdef".to_owned(), host)]);
        assert_eq!(host_of_redundant_witness("own", 3, &allocated), Some(host));
        assert_eq!(host_of_redundant_witness("own", 4, &allocated), None);
        assert_eq!(host_of_redundant_witness("other", 3, &allocated), None);
        allocated.insert("hsm-reserved".into(), host);
        assert_eq!(host_of_redundant_witness("own", 3, &allocated), None);
    }

    #[test]
    fn even_clusters_get_a_witness_in_the_emptiest_zone() {
        let witness = |zones: &str| {
            let slot = |zone: char| Slot {
                id: String::new(),
                zone: zone.into(),
                interface: None,
                witness: false,
            };
            let all = ["a", "b", "c"].map(String::from);
            let slots = with_witness("cluster", zones.chars().map(slot).collect(), &all);
            slots.into_iter().find(|slot| slot.witness).map(|slot| slot.zone)
        };
        for (zones, expected) in [("ab", "c"), ("ca", "b"), ("aa", "b"), ("aabb", "c")] {
            assert_eq!(witness(zones).as_deref(), Some(expected), "{zones}");
        }
        for zones in ["", "a", "abc", "abcab", "abcabcab"] {
            assert_eq!(witness(zones), None, "{zones}");
        }
    }
}
