//! `restore --merge`.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use casemate_backup::{Archive, LostGeneration};
use casemate_control_plane::copies::format_time;
use casemate_database::{LostWrites, Merge, Reported, Resolution, Versions};
use casemate_iam::Activity;
use serde_json::{Value, json};

use super::source::Source;
use crate::backend::Backend;
use crate::commands::check_keys;
use crate::commands::rotate_credentials::catch_up;
use crate::error::{Context as _, Result};

/// Tables that describe running processes and their progress.
const TRANSIENT: [&str; 2] = ["cluster_histories", "console_sessions"];

/// With `is_behind`, the operator vouches for a database from before a rotation of the credentials.
pub(super) fn run(config: &Path, source: &Source, is_behind: bool) -> Result<()> {
    let backend = Backend::open(config)?;
    if is_behind {
        catch_up::accept_retired(&backend)?;
    } else if catch_up::has_retired_records(&backend)? {
        return Err(
            "the database has records under retired credentials: if it was rolled back to \
            before `rotate-credentials`, add --catch-up; if not, they are forged, and \
            `casemate-cloud check-records` lists them"
                .into(),
        );
    }
    let is_whole = merge(&backend, source)?;
    if is_behind && !catch_up::after_restore(&backend) {
        return Err("retired secrets remain: see above".into());
    }
    if !is_whole {
        return Err("not every lost write is back: see above, and tell the accounts' owners".into());
    }
    Ok(())
}

/// Returns whether every lost write is back.
fn merge(backend: &Backend, source: &Source) -> Result<bool> {
    let Backend { database, runtime, .. } = backend;
    let archive = source.open(backend.config.backup.as_ref(), runtime)?;
    // No front end may have run on this database yet.
    runtime.block_on(database.migrate(&casemate_trail::SCHEMA))?;
    runtime.block_on(database.migrate(&casemate_kms::EXTERNAL_SCHEMA))?;
    archive.detect_lost_writes(database)?;
    let Some(lost) = runtime.block_on(database.lost_writes())? else {
        println!("The database lacks no write that the store has.");
        println!("The merge is complete: 0 merged, 0 left.");
        return Ok(true);
    };
    backend.installation.suspend_deletions_for_lost_writes()?;
    let downloads = backend.config.hsms.directory.join(format!("merge-{}", std::process::id()));
    let merged = merge_all(backend, &archive, &lost, &downloads);
    super::remove(&downloads);
    let (lines, mut gaps) = merged?;
    for Reported { is_left, table, id, what } in &lines {
        let (word, name) =
            if *is_left { ("left", "LeaveLostWrite") } else { ("merged", "MergeLostWrite") };
        println!("{word} {table} {id}: {what}");
        Activity::operator(name)
            .details(json!({ "table": table, "id": id, "what": what }))
            .record();
    }
    if lines.iter().any(|line| line.table == "kms_keys") {
        gaps.extend(missing_material(backend));
    }
    gaps.iter().for_each(|gap| println!("loss metadata {gap}"));
    runtime.block_on(database.settle_lost_writes(&lost))?;
    println!("Scheduled deletions are suspended until `casemate-cloud deletions resume`.");
    let left = lines.iter().filter(|line| line.is_left).count();
    println!("The merge is complete: {} merged, {left} left.", lines.len() - left);
    Ok(left == 0 && gaps.is_empty())
}

/// Returns the report, and why it may be incomplete.
fn merge_all(
    backend: &Backend,
    archive: &Archive,
    lost: &LostWrites,
    downloads: &Path,
) -> Result<(BTreeSet<Reported>, Vec<String>)> {
    println!("Reading the backup store.");
    let (mut generations, mut gaps, mut ends) = (Vec::new(), Vec::new(), Vec::new());
    for (index, branch) in lost.branches.iter().enumerate() {
        let directory = downloads.join(index.to_string());
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(&directory).context(directory.display())?;
        let history = archive.lost_history(branch, &directory)?;
        let last = history.generations.last().and_then(|it| it.positions.last());
        ends.extend(last.map(|it| it.time));
        generations.extend(history.generations);
        gaps.extend(history.gaps);
    }
    for end in &ends {
        println!("copy metadata {} store", format_time(*end));
    }
    if let Some(seen) = lost.seen_until.filter(|seen| Some(seen) > ends.iter().max()) {
        gaps.push(format!("the last writes up to {} never reached the store", format_time(seen)));
    }
    // Where two generations changed a record, the newer one wins.
    let merges = generations.into_iter().rev().map(|generation| merge_one(backend, generation));
    let mut lines = BTreeSet::new();
    for merge in merges.collect::<Result<Vec<_>>>()? {
        lines.extend(backend.runtime.block_on(merge.report())?);
    }
    Ok((lines, gaps))
}

fn merge_one(backend: &Backend, generation: LostGeneration) -> Result<Merge> {
    let Backend { database, runtime, installation, .. } = backend;
    let LostGeneration { has_fork, positions, changes, blobs } = generation;
    let mut merge = runtime.block_on(Merge::new(database, changes, &positions))?;
    if has_fork {
        runtime.block_on(merge.refine_bases(&positions))?;
    }
    // Revocations come first, so that no key returns to a caller who had lost access to it.
    runtime.block_on(casemate_iam::merge_lost_writes(&mut merge))?;
    for (name, file) in &blobs {
        runtime.block_on(database.put_blob_from(name, File::open(file)?))?;
    }
    installation.merge_lost_writes(&mut merge)?;
    runtime.block_on(casemate_kms::merge_lost_writes(&mut merge))?;
    runtime.block_on(casemate_events::merge_lost_writes(&mut merge))?;
    runtime.block_on(casemate_trail::merge_lost_writes(&mut merge))?;
    let end_sessions =
        |it: &Versions<Value>| it.deleted().map_or(Resolution::Keep, |_| Resolution::Delete);
    runtime.block_on(merge.resolve("console_sessions", end_sessions))?;
    merge.ignore_tables(&TRANSIENT);
    Ok(merge)
}

/// The lost history may have destroyed material that the database still names.
fn missing_material(backend: &Backend) -> Vec<String> {
    println!("Checking that every KMS key has its material.");
    let inventories = match check_keys::inventories(backend, |_| true) {
        Ok(inventories) => inventories,
        Err(error) => return vec![format!("cannot check the keys ({error}): run `check-keys`")],
    };
    let mut gaps = Vec::new();
    for inventory in inventories {
        let (location, missing) = (&inventory.location, inventory.missing.len());
        if let Some(cause) = &inventory.failure {
            println!("Not checked: the keys in {location} ({cause}). Run `check-keys` later.");
        } else if missing > 0 {
            gaps.push(format!(
                "{location} lacks {missing} key materials, which `check-keys` lists"
            ));
        }
    }
    gaps
}
