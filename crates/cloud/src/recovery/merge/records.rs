//! Reads the database's lost history from the store, and merges its records.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::PathBuf;

use casemate_backup::{Archive, LostGeneration, METADATA};
use casemate_control_plane::AbandonedChain;
use casemate_control_plane::copies::{CopySource, format_time};
use casemate_database::{
    Entry, Import, LostWrites, Merge, Record as _, Reported, Resolution, Versions,
};
use casemate_iam::Activity;
use casemate_kms::LostMaterial;
use casemate_recovery::Fact;
use serde_json::{Value, json};

use crate::backend::Backend;
use crate::error::Result;
use crate::recovery::report::Report;
use crate::recovery::scratch::Scratch;

/// Tables that describe running processes and their progress.
const TRANSIENT: [&str; 3] = ["cluster_histories", "console_sessions", AbandonedChain::TABLE];

struct Generation {
    number: u64,
    merge: Merge,
    blobs: BTreeMap<String, PathBuf>,
}

pub(super) struct History<'a> {
    backend: &'a Backend,
    report: &'a Report,
    lost: LostWrites,
    is_own_store: bool,
    /// The newest first, which wins where two have changed a record.
    generations: Vec<Generation>,
}

fn find_losses(backend: &Backend, archive: &Archive, is_own_store: bool) -> Result<LostWrites> {
    let Backend { database, runtime, .. } = backend;
    let branch = archive.lost_branch(database, is_own_store)?;
    let mut lost = runtime.block_on(database.lost_writes_with(branch.clone()))?;
    if !is_own_store {
        // The others are on record from this installation's store, of which this one may be a replica.
        let tips = archive.tips(METADATA, usize::MAX)?;
        let ends: Vec<_> =
            tips.iter().filter_map(|it| serde_json::from_str(&it.cursor).ok()).collect();
        lost.branches.retain(|it| Some(it) == branch.as_ref() || ends.contains(&it.head));
        lost.seen_until = None;
    }
    Ok(lost)
}

impl<'a> History<'a> {
    /// It changes no record.
    pub(super) fn read(
        backend: &'a Backend,
        archive: Option<&Archive>,
        is_own_store: bool,
        scratch: &Scratch,
        report: &'a Report,
    ) -> Result<Self> {
        let Backend { database, runtime, .. } = backend;
        let mut history = Self {
            backend,
            report,
            lost: LostWrites::default(),
            is_own_store,
            generations: Vec::new(),
        };
        let Some(archive) = archive else {
            return match runtime.block_on(database.lost_writes())? {
                Some(_) => Err("name the backup store with --from".into()),
                None => Ok(history),
            };
        };
        // No front end may have run on this database yet.
        runtime.block_on(database.migrate(&casemate_trail::SCHEMA))?;
        runtime.block_on(database.migrate(&casemate_events::UNDELIVERED_SCHEMA))?;
        runtime.block_on(database.migrate(&casemate_kms::EXTERNAL_SCHEMA))?;
        history.lost = find_losses(backend, archive, is_own_store)?;
        report.note(match history.lost.until() {
            Some(_) => "Reading the backup store.",
            None => "The database lacks no write that the store has.",
        });
        let mut end = None;
        for (index, branch) in history.lost.branches.iter().enumerate() {
            let directory = scratch.directory.join(index.to_string());
            fs::create_dir(&directory)?;
            let found = archive.lost_history(branch, database, &directory)?;
            if !found.has_base && !is_own_store {
                return Err(
                    "that store has no state from which this database descends, so a merge \
                    could bring back deleted keys"
                        .into(),
                );
            }
            let last = found.generations.last().and_then(|it| it.positions.last());
            last.inspect(|it| report.copy(METADATA, it.time, CopySource::Store, &[]));
            end = end.max(last.map(|it| it.time));
            found.gaps.iter().for_each(|what| report.add(Fact::Loss { stream: METADATA, what }));
            for generation in found.generations {
                history.generations.insert(0, Generation::prepare(backend, generation)?);
            }
        }
        if let Some(seen) = history.lost.seen_until.filter(|seen| Some(*seen) > end) {
            let what =
                &format!("the last writes up to {} never reached the store", format_time(seen));
            report.add(Fact::Loss { stream: METADATA, what });
        }
        Ok(history)
    }

    pub(super) fn generations(&self) -> Vec<u64> {
        self.generations.iter().map(|it| it.number).collect()
    }

    pub(super) fn material(&self) -> Result<LostMaterial> {
        let mut material = LostMaterial::default();
        self.generations.iter().try_for_each(|it| material.add(&it.merge))?;
        Ok(material)
    }

    /// Records the loss as a front end would, so that it outlasts an interruption.
    pub(super) fn hold_deletions(&self) -> Result<()> {
        let Backend { database, installation, runtime, .. } = self.backend;
        for branch in self.lost.branches.iter().filter(|_| self.is_own_store) {
            runtime.block_on(database.record_branch(branch.clone()))?;
        }
        if self.lost.until().is_some() {
            installation.suspend_deletions_for_lost_writes()?;
        }
        Ok(())
    }

    pub(super) fn apply(&mut self) -> Result<()> {
        let Backend { database, runtime, .. } = self.backend;
        for (name, file) in self.generations.iter().flat_map(|it| &it.blobs) {
            runtime.block_on(database.put_blob_from(name, File::open(file)?))?;
        }
        self.merge_records()
    }

    /// Merges into a copy of the records, so that the plan comes from the code that would carry it out.
    pub(super) fn rehearse(mut self, scratch: &Scratch) -> Result<()> {
        if self.generations.is_empty() {
            return Ok(());
        }
        let (database, url) = (&self.backend.database, scratch.config()?.prepare_database_url()?);
        self.backend.runtime.block_on(Box::pin(async {
            let (mut export, mut import) =
                (database.export().await?, Import::open(&url, "plan").await?);
            while let Some(mut entries) = export.next().await? {
                entries.retain(|it| !matches!(it, Entry::BlobPart { .. }));
                import.apply(&entries, "").await?;
            }
            import.finish(export.position()).await.map(drop)
        }))?;
        scratch.use_once(move |copy| {
            // The real database has verified the records that the lost history changed.
            copy.installation.accept_retired_records(0, true);
            self.generations.iter_mut().for_each(|it| it.merge.redirect(&copy.database));
            self.merge_records()
        })
    }

    fn merge_records(&mut self) -> Result<()> {
        self.generations.iter_mut().try_for_each(|it| merge_tables(self.backend, &mut it.merge))?;
        let mut lines = BTreeSet::new();
        for generation in &self.generations {
            lines.extend(self.backend.runtime.block_on(generation.merge.report())?);
        }
        for Reported { is_left, table, id, what } in &lines {
            self.report.add(Fact::Change { is_left: *is_left, table, id, what });
            Activity::operator(if *is_left { "LeaveLostWrite" } else { "MergeLostWrite" })
                .details(json!({ "table": table, "id": id, "what": what }))
                .record();
        }
        Ok(())
    }

    pub(super) fn settle(&self) -> Result<()> {
        if self.lost.until().is_some() {
            self.backend.runtime.block_on(self.backend.database.settle_lost_writes(&self.lost))?;
        }
        Ok(())
    }
}

impl Generation {
    fn prepare(Backend { database, runtime, .. }: &Backend, lost: LostGeneration) -> Result<Self> {
        let LostGeneration { number, has_fork, positions, changes, blobs } = lost;
        let mut merge = runtime.block_on(Merge::new(database, changes, &positions))?;
        if has_fork {
            runtime.block_on(merge.refine_bases(&positions))?;
        }
        Ok(Self { number, merge, blobs })
    }
}

fn merge_tables(Backend { runtime, installation, .. }: &Backend, merge: &mut Merge) -> Result<()> {
    // Revocations come first, so that no key returns to a caller who had lost access to it.
    runtime.block_on(casemate_iam::merge_lost_writes(merge))?;
    installation.merge_lost_writes(merge)?;
    runtime.block_on(casemate_kms::merge_lost_writes(merge))?;
    runtime.block_on(casemate_events::merge_lost_writes(merge))?;
    runtime.block_on(casemate_trail::merge_lost_writes(merge))?;
    runtime.block_on(merge.add_created(AbandonedChain::TABLE))?;
    let end_sessions =
        |it: &Versions<Value>| it.deleted().map_or(Resolution::Keep, |_| Resolution::Delete);
    runtime.block_on(merge.resolve("console_sessions", end_sessions))?;
    merge.ignore_tables(&TRANSIENT);
    Ok(())
}
