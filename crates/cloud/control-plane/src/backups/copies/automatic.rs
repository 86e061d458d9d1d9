//! Chooses a copy automatically when a customer's cluster has no HSM left. The reconciler calls
//! this module before each ordinary pass over the cluster.

use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use casemate_sdk::backup_chain::Link;
use casemate_sdk::provider::Health;

use super::Copies;
use super::catalog::{Location, Search};
use super::history::{RestoreHistory, Stage, format_time};
use super::store::{CopyStore, StoreOpener};
use crate::backups::lineage::Position;
use crate::context::error::{HostingError, Result};
use crate::deployment::record::{Deployment, Phase};

/// How long a cluster's `StateMessage` mentions a recovery or an offered backup.
const NOTICE: Duration = Duration::from_hours(7 * 24);

impl RestoreHistory {
    /// Returns the text that tells the customer about recently lost writes, if there are any.
    pub(crate) fn notice(&self) -> Option<String> {
        let offer = self.offer.as_ref().filter(|it| UnixMillis::now().since(it.made) < NOTICE);
        let offer = offer.map(|it| {
            format!(
                "The HSMs have lost writes up to {}, which {} has.",
                format_time(it.time),
                it.backup
            )
        });
        offer
            .into_iter()
            .chain(self.recovery_notice())
            .reduce(|all, next| format!("{all} {next}"))
    }

    fn recovery_notice(&self) -> Option<String> {
        let recovered = self.recovered.as_ref();
        let recovered = recovered.filter(|it| UnixMillis::now().since(it.chosen) < NOTICE)?;
        let verb = if recovered.losses.is_empty() { "may be" } else { "are" };
        let time = format_time(recovered.time);
        Some(format!("Restored from a copy of {time}. Later writes {verb} missing."))
    }
}

impl Copies {
    /// Lets the reconciler restore customers' clusters from the backup store.
    pub fn use_store(&self, open: StoreOpener) {
        drop(self.store.set(open));
    }

    /// Records what a new backup says about how the cluster ended.
    ///
    /// A backup without a majority is remembered as a survivor's. A backup of a closed cluster,
    /// which rejects writes, is the final one of its incarnation.
    pub(crate) fn note_backup(&self, id: &str, link: &Link, source: &Health) -> Result<()> {
        let position = Position::of(link);
        if !source.has_majority {
            let before =
                self.clusters.deployment(id)?.backup.map_or(UnixMillis::EPOCH, |last| last.taken);
            self.histories.update(id, |history| history.survivor = Some((position, before)))
        } else if source.closed {
            self.histories.update(id, |history| history.lineage.end_at(position))
        } else {
            Ok(())
        }
    }

    /// Brings the cluster's restore history up to date, and chooses a copy if one is due.
    ///
    /// `wants_hsm` is whether the customer has asked for an HSM. After an error, the caller must
    /// not create a first HSM, because the best copy may not have been chosen.
    pub(crate) fn follow_history(&self, id: &str, wants_hsm: bool) -> Result<RestoreHistory> {
        let record = self.clusters.deployment(id)?;
        let before = self.histories.of(id)?;

        let mut history = before.clone();
        let is_empty = record.instances.is_empty();
        let has_ended = record.instances.iter().all(|it| it.phase == Phase::Destroying);
        if let Some(incarnation) = record.incarnation.as_ref().filter(|_| !has_ended) {
            history.note_running(incarnation);
        } else if has_ended
            && !is_empty
            && history.stage == Stage::Normal
            && !history.has_final_backup(&record)
        {
            history.stage = Stage::Lost;
        }
        if history != before {
            let RestoreHistory { stage, lineage, .. } = history.clone();
            self.histories.update(id, |it| (it.stage, it.lineage) = (stage, lineage))?;
        }

        let starts = is_empty && wants_hsm;
        let is_due = match history.stage {
            Stage::Chosen(_) => false,
            // Secure a copy even if no HSM is wanted yet. Otherwise the store's retention would
            // delete the copy, and a cluster without a backup starts empty.
            Stage::Lost => is_empty || has_ended && record.backup.is_none(),
            Stage::Secured(_) => starts,
            Stage::Normal => starts && record.backup.is_some(),
        };
        if !is_due {
            return Ok(history);
        }

        let store = self.store.get().map(|open| open().map_err(HostingError::StoreUnreadable));
        let secured = store.transpose().and_then(|it| self.secure(&record, it.as_deref(), starts));
        match secured {
            Err(HostingError::StoreUnreadable(error))
                if !self.needs_store(&record, &history)? =>
            {
                tracing::warn!(cluster = id, %error, "using the last backup without the store");
                self.secure(&record, None, starts)
            }
            secured => secured,
        }
    }

    /// Whether the backup store may have a better copy than the recorded backup, so that the choice
    /// must wait until the store is readable.
    ///
    /// That is so if the HSMs ended without a final backup, or if the database may be older than
    /// the store. Deletions are always suspended in the second case, so the suspension stands for
    /// it.
    fn needs_store(&self, record: &Deployment, history: &RestoreHistory) -> Result<bool> {
        let has_run = record.backup.as_ref().is_some_and(|last| last.incarnation.is_some());
        Ok(has_run && (history.stage == Stage::Lost || self.context.suspension()?.is_some()))
    }

    /// Records the best copy as the backup of a cluster that has no HSMs, and returns the new
    /// history. `starts` is whether the cluster's first HSM is about to be created.
    pub(crate) fn secure(
        &self,
        record: &Deployment,
        store: Option<&dyn CopyStore>,
        starts: bool,
    ) -> Result<RestoreHistory> {
        let id = &record.id;
        let before = self.histories.of(id)?;
        let Some(chosen) = self.choose(id, &Search { store, ..Search::default() })? else {
            self.histories.update(id, |history| history.stage = Stage::Normal)?;
            return Ok(before);
        };

        let recorded = record.backup.as_ref().map(|last| &last.content);
        let is_recorded =
            matches!(&chosen.location, Location::Database(it) if Some(it) == recorded);
        let mut imported = self.import(id, chosen, &[])?;
        if let (Stage::Secured(source), true) = (&before.stage, is_recorded) {
            imported.source = *source;
        }

        // An ordinary restore uses the recorded backup and loses nothing. Any other restore is a
        // recovery, which is announced and left for the operator to review.
        let is_ordinary =
            before.stage == Stage::Normal && is_recorded && imported.losses.is_empty();
        let history = match (starts, is_ordinary) {
            (true, true) => imported.begin_restore(before),
            (true, false) => imported.begin_recovery(before, false),
            (false, true) => RestoreHistory { lineage: imported.lineage, ..before },
            (false, false) if imported.losses.is_empty() => RestoreHistory {
                stage: Stage::Secured(imported.source),
                lineage: imported.lineage,
                ..before
            },
            (false, false) => RestoreHistory { stage: Stage::Secured(imported.source), ..before },
        };

        let backup = if is_recorded { record.backup.clone() } else { Some(imported.backup) };
        let next = Deployment { revision: record.revision + 1, backup, ..record.clone() };
        self.context.runtime.block_on(async {
            let mut transaction = self.context.database.begin().await?;
            if transaction.get::<Deployment>(id).await?.as_ref() != Some(record) {
                return Err(HostingError::Superseded);
            }
            transaction.put(&next).await?;
            transaction.put(&history).await?;
            Ok(transaction.commit().await?)
        })?;

        if starts && !is_ordinary {
            self.histories.announce(&history)?;
        }
        Ok(history)
    }
}
