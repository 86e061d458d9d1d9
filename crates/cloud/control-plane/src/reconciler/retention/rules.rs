//! Decides when a backup expires, and when content that several backups may share is destroyed.
//! This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use casemate_aws_wire::UnixMillis;

use crate::model::{BackupState, BackupSummary};

const DAY: Duration = Duration::from_hours(24);
/// How long an expired backup can be restored, and a deleted cluster stays listed.
pub(super) const GRACE: Duration = Duration::from_hours(7 * 24);

/// Returns the id of each cluster's newest ready backup, which is exempt from expiry. Only backups
/// for which `is_restored` is true count, and copies from other regions do not.
pub(super) fn newest<'a>(
    backups: impl Iterator<Item = &'a BackupSummary>,
    is_restored: impl Fn(&BackupSummary) -> bool,
) -> BTreeSet<&'a str> {
    let mut newest = BTreeMap::<&str, (UnixMillis, &str)>::new();
    let ready = backups.filter(|it| it.state == BackupState::Ready && it.source.is_none());
    for backup in ready.filter(|it| is_restored(it)) {
        let best = newest.entry(&backup.cluster_id).or_default();
        *best = (backup.created, backup.id.as_str()).max(*best);
    }
    newest.into_values().map(|(_, id)| id).collect()
}

/// Returns the backup in the state that it should have at `now`.
///
/// `cluster_days` is the current retention of the backup's cluster, if the cluster still has a
/// record. A copy from another region keeps its own retention.
pub(super) fn aged(
    mut backup: BackupSummary,
    cluster_days: Option<u16>,
    is_newest: bool,
    now: UnixMillis,
) -> BackupSummary {
    let own_days = cluster_days.filter(|_| backup.source.is_none());
    backup.retention_days = own_days.unwrap_or(backup.retention_days);

    let age = now.since(backup.source.as_ref().map_or(backup.created, |source| source.copied));
    let expired = age > u32::from(backup.retention_days) * DAY;

    match backup.state {
        BackupState::Ready if expired && !backup.never_expires && !is_newest => {
            (backup.state, backup.delete_at) = (BackupState::PendingDeletion, Some(now + GRACE));
        }
        BackupState::PendingDeletion if backup.delete_at.is_some_and(|at| at <= now) => {
            backup.state = BackupState::Deleted;
        }
        BackupState::CreateInProgress if age > DAY => backup.state = BackupState::Deleted,
        _ => {}
    }
    backup
}

/// What refers to backups, besides their own records.
pub(super) struct Uses {
    /// The ids of the backups from which clusters are being created.
    pub(super) sources: BTreeSet<String>,
    /// The contents that a cluster would restore, or that a conflict's decision could bring back.
    pub(super) contents: BTreeSet<String>,
}

pub(super) struct Removal<'a> {
    pub(super) backup: &'a BackupSummary,
    pub(super) destroys_content: bool,
}

/// Returns the deleted backups whose records can be removed.
///
/// Content that is still in use keeps at least one record, so that a later run finds the content
/// and destroys it.
pub(super) fn removals<'a>(
    backups: impl Iterator<Item = &'a BackupSummary>,
    uses: &Uses,
) -> Vec<Removal<'a>> {
    let (deleted, kept): (Vec<_>, Vec<_>) =
        backups.partition(|it| it.state == BackupState::Deleted && !uses.sources.contains(&it.id));
    let mut recorded = BTreeSet::from_iter(kept.into_iter().map(|it| &it.content));

    let mut removals = Vec::new();
    for backup in deleted {
        let is_last = !recorded.contains(&backup.content);
        if is_last && uses.contents.contains(&backup.content) {
            recorded.insert(&backup.content);
        } else {
            removals.push(Removal { backup, destroys_content: is_last });
        }
    }
    removals
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::{AccountId, Region};

    use super::*;

    fn backup(day: u32, content: &str, state: BackupState) -> BackupSummary {
        BackupSummary {
            id: day.to_string(),
            account: AccountId::default(),
            region: Region::default(),
            cluster_id: String::new(),
            state,
            content: content.into(),
            retention_days: 90,
            never_expires: false,
            source: None,
            created: UnixMillis::EPOCH + day * DAY,
            delete_at: None,
        }
    }

    #[test]
    fn of_backups_with_the_same_content_only_the_newest_is_exempt() {
        let all = Vec::from_iter((1..=90).map(|day| backup(day, "a", BackupState::Ready)));
        assert_eq!(newest(all.iter(), |_| true), ["90"].into());
        assert!(newest(all.iter(), |_| false).is_empty());
    }

    /// Tries every combination of two contents, three states and both kinds of use, for three
    /// backups.
    #[test]
    fn content_is_destroyed_exactly_if_nothing_needs_it_and_otherwise_keeps_a_record() {
        use BackupState::{Deleted, PendingDeletion, Ready};
        for case in 0..6_usize.pow(3) * 4 {
            let all = [0, 1, 2].map(|index| {
                let digit = case / 4 / 6_usize.pow(index) % 6;
                backup(index, ["a", "b"][digit % 2], [Ready, PendingDeletion, Deleted][digit / 2])
            });
            let uses = Uses {
                sources: BTreeSet::from_iter((case & 1 != 0).then(|| "1".into())),
                contents: BTreeSet::from_iter((case & 2 != 0).then(|| "a".into())),
            };

            let removals = removals(all.iter(), &uses);
            let is_live =
                |it: &&BackupSummary| it.state != Deleted || uses.sources.contains(&it.id);
            assert!(!removals.iter().any(|it| is_live(&it.backup)), "{case}");

            for BackupSummary { content, .. } in &all {
                let records = all.iter().filter(|it| it.content == *content);
                let live = records.clone().filter(is_live).count();
                let needed = live.max(usize::from(uses.contents.contains(content)));
                let mut removed = removals.iter().filter(|it| it.backup.content == *content);
                assert_eq!(records.count() - removed.clone().count(), needed, "{case}");
                assert_eq!(removed.any(|it| it.destroys_content), needed == 0, "{case}");
            }
        }
    }
}
