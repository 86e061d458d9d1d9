//! Reads the metadata of a history that the database has lost, for a merge.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use casemate_database::{BackupKind, Branch, Comparison, Database, Entry, Position};
use futures_util::{StreamExt as _, stream};

use super::walk::{Object, walk};
use super::{Archive, RestoreError};
use crate::catalog::{Catalog, PARALLEL_REQUESTS};
use crate::layout::{METADATA, Stream};
use crate::object::OBJECT_BYTES_MAX;
use crate::{Error, Result, divergence};

/// The objects from one restore point to the next.
struct Backup {
    generation: u64,
    kind: BackupKind,
    position: Position,
    /// For a full backup since release 0.6.0: the last stored state of its database.
    parent: Option<Position>,
    objects: Vec<Object>,
}

/// What the store has of a [`Branch`].
pub struct LostHistory {
    /// Oldest first.
    pub generations: Vec<LostGeneration>,
    /// Whether the store has a state that both histories share.
    pub has_base: bool,
    /// Why the history is incomplete.
    pub gaps: Vec<String>,
}

/// The writes of one generation after the histories diverged.
pub struct LostGeneration {
    /// Its number.
    pub number: u64,
    /// Whether the histories diverged in this generation.
    pub has_fork: bool,
    /// The positions of its lost backups, in order.
    pub positions: Vec<Position>,
    /// The records that it changed.
    pub changes: Comparison,
    /// The blobs that it added, each with the file that holds it.
    pub blobs: BTreeMap<String, PathBuf>,
}

/// Keeps blobs in files, because they can be large.
struct Spool<'a> {
    directory: &'a Path,
    files: BTreeMap<String, PathBuf>,
    count: usize,
}

impl Spool<'_> {
    fn take(&mut self, entry: &Entry) -> Result<()> {
        if let Entry::BlobDeleted { name } | Entry::BlobPart { name, part: 0, .. } = entry
            && let Some(file) = self.files.remove(name)
        {
            std::fs::remove_file(file)?;
        }
        if let Entry::BlobPart { name, part, bytes } = entry {
            if *part == 0 {
                self.count += 1;
                self.files.insert(name.clone(), self.directory.join(self.count.to_string()));
            }
            if let Some(file) = self.files.get(name) {
                File::options().create(true).append(true).open(file)?.write_all(bytes)?;
            }
        }
        Ok(())
    }
}

impl Archive {
    /// The store's newest history, if the database lacks it.
    pub fn lost_branch(&self, database: &Database, is_own_store: bool) -> Result<Option<Branch>> {
        divergence::lost_branch(&self.catalog, database, is_own_store)
    }

    /// How many of a chain's backups are in the history that ends at the branch's base. A copy of the
    /// database uses the same revision numbers, so the journal decides where it can.
    fn count_shared(
        &self,
        chain: &[Backup],
        branch: &Branch,
        database: &Database,
    ) -> Result<usize> {
        let runtime = &self.catalog.runtime;
        let incarnation = runtime.block_on(database.incarnation())?;
        for (index, Backup { position, .. }) in chain.iter().enumerate().rev() {
            if branch.base.iter().any(|base| position.precedes(base))
                && (position.incarnation != incarnation
                    || !runtime.block_on(database.lacks(position))?)
            {
                return Ok(index + 1);
            }
        }
        Ok(0)
    }

    fn metadata_chain(
        &self,
        stream: &Stream,
        chain: u64,
        gaps: &mut Vec<String>,
    ) -> Result<Vec<Backup>> {
        let listing = self.catalog.listing(stream, chain)?;
        let headers = self.catalog.headers(&listing)?;
        let stored = listing.into_iter().zip(headers);
        let stored = stored.map(|((sequence, listed), checked)| (sequence, listed, checked));
        let walk = walk(chain, stored.collect(), 0);
        gaps.extend(walk.fault.map(|(place, fault)| format!("{} {fault}", stream.object(place))));
        let mut backups = Vec::new();
        for objects in walk.objects.split_inclusive(Object::is_point) {
            let Some(last) = objects.last().filter(|last| last.is_point()) else { break };
            let cursor = last.verified.header.cursor.as_deref().unwrap_or_default();
            backups.push(Backup {
                generation: stream.generation,
                kind: if backups.is_empty() { BackupKind::Full } else { BackupKind::Increment },
                position: serde_json::from_str(cursor)?,
                parent: last
                    .verified
                    .header
                    .lineage
                    .as_deref()
                    .map(serde_json::from_str)
                    .transpose()?,
                objects: objects.to_vec(),
            });
        }
        Ok(backups)
    }

    /// The chain up to the branch's base, and all later backups of the branch.
    fn split(
        &self,
        branch: &Branch,
        database: &Database,
        gaps: &mut Vec<String>,
    ) -> Result<[Vec<Backup>; 2]> {
        let mut lost = Vec::new();
        for &generation in self.catalog.generations()?.range(..=branch.generation).rev() {
            let stream = Stream::new(generation, METADATA);
            for chain in self.catalog.chains(&stream)?.into_iter().rev() {
                let mut shared = self.metadata_chain(&stream, chain, gaps)?;
                let mut later = shared.split_off(self.count_shared(&shared, branch, database)?);
                later.append(&mut lost);
                lost = later;
                if !shared.is_empty() {
                    return Ok([shared, lost]);
                }
            }
        }
        // What precedes the base or this database was not lost with it.
        let first = lost.iter().position(|it| match &branch.base {
            Some(base) => it.position.time > base.time,
            None => it.position.incarnation == branch.head.incarnation,
        });
        if branch.base.is_some() {
            let gap = "the store no longer has the state from which the histories diverged, so \
                       revocations can be missing";
            gaps.push(gap.into());
        }
        Ok([Vec::new(), lost.split_off(first.unwrap_or(lost.len()))])
    }

    /// Visits each entry with the index of its backup, and then that index alone.
    fn read_entries(
        &self,
        backups: &[Backup],
        visit: &mut dyn FnMut(usize, Option<Entry>) -> Result<()>,
    ) -> Result<()> {
        let Catalog { store, runtime, .. } = &self.catalog;
        let objects = backups.iter().flat_map(|it| &it.objects);
        let reads = stream::iter(objects).map(|it| store.read(&it.listed, OBJECT_BYTES_MAX));
        let mut reads = std::pin::pin!(reads.buffered(PARALLEL_REQUESTS));
        for (index, backup) in backups.iter().enumerate() {
            // An object can end in the middle of a line.
            let mut pending = Vec::new();
            for Object { listed, verified, .. } in &backup.objects {
                let bytes = runtime.block_on(reads.next()).transpose()?.unwrap_or_default();
                let key = self.keys.get(&verified.header.recipient).ok_or_else(|| {
                    let error = RestoreError::OtherKey(backup.generation);
                    Error::Other(format!("{error}: pass that one too with --recovery-key"))
                })?;
                let content = verified.open(&bytes, key);
                let content =
                    content.map_err(|it| Error::Other(format!("{} {it}", listed.name)))?;
                pending.extend_from_slice(content.expose());
                let end = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |it| it + 1);
                for entry in serde_json::Deserializer::from_slice(&pending[..end]).into_iter() {
                    visit(index, Some(entry?))?;
                }
                pending.drain(..end);
            }
            visit(index, None)?;
        }
        Ok(())
    }

    fn compare(
        &self,
        shared: &[Backup],
        lost: &[Backup],
        directory: &Path,
    ) -> Result<LostGeneration> {
        let mut changes = Comparison::default();
        if lost.iter().any(|it| it.kind != BackupKind::Increment) {
            self.read_entries(shared, &mut |_, entry| {
                entry.into_iter().for_each(|entry| changes.index(entry));
                Ok(())
            })?;
        }
        std::fs::create_dir(directory)?;
        let (mut spool, mut begun) = (Spool { directory, files: BTreeMap::new(), count: 0 }, None);
        self.read_entries(lost, &mut |index, entry| {
            let kind = lost[index].kind;
            if begun.replace(index) != Some(index) {
                changes.begin(kind);
            }
            match entry {
                Some(entry) => spool.take(&entry).map(|()| changes.add_lost(kind, entry))?,
                None => changes.end(kind),
            }
            Ok(())
        })?;
        self.read_entries(shared, &mut |_, entry| {
            // A blob never changes, so a shared one that the database lacks was deleted since.
            if let Some(Entry::BlobPart { name, part: 0, .. }) = &entry {
                spool.take(&Entry::BlobDeleted { name: name.clone() })?;
            }
            entry.into_iter().for_each(|entry| changes.add_base(entry));
            Ok(())
        })?;
        Ok(LostGeneration {
            number: lost.first().map_or(0, |it| it.generation),
            has_fork: shared.last().map(|it| it.generation) == lost.first().map(|it| it.generation),
            positions: lost.iter().map(|it| it.position.clone()).collect(),
            changes,
            blobs: spool.files,
        })
    }

    /// Reads and verifies a branch. Its blobs go into `directory`, which must exist and be empty.
    pub fn lost_history(
        &self,
        branch: &Branch,
        database: &Database,
        directory: &Path,
    ) -> Result<LostHistory> {
        let mut gaps = Vec::new();
        let [mut shared, mut lost] = self.split(branch, database, &mut gaps)?;
        if let Some(head) = lost.iter().position(|it| it.position == branch.head) {
            // Uploads that were under way can follow the head, but a later chain is the database's.
            let late = lost[head + 1..].iter().take_while(|it| it.kind == BackupKind::Increment);
            lost.truncate(head + 1 + late.count());
        } else {
            lost.retain(|it| it.position.time <= branch.head.time);
            let generation = branch.generation;
            gaps.push(format!("the store no longer has the end of generation {generation}"));
        }
        let (mut generations, mut descends) = (Vec::new(), true);
        for lost in lost.chunk_by_mut(|a, b| a.generation == b.generation) {
            let generation = lost[0].generation;
            // A copy from before the base still has what this database has deleted since.
            let is_earlier = |it: &Position| {
                shared
                    .last()
                    .is_some_and(|last| *it != last.position && it.precedes(&last.position))
            };
            if let base @ Some(_) = lost[0].parent.clone().filter(is_earlier) {
                match self.split(
                    &Branch { base, generation, ..branch.clone() },
                    database,
                    &mut gaps,
                )? {
                    [earlier, _] if !earlier.is_empty() => shared = earlier,
                    _ => {}
                }
            }
            if let Some(base) = shared.last().filter(|base| base.generation != generation) {
                // If the base's own database began the generation, each difference is a write.
                let Backup { parent, position, .. } = &lost[0];
                descends &=
                    parent.iter().any(|it| base.position.precedes(it) && it.precedes(position));
                if !descends {
                    lost[0].kind = BackupKind::NewGeneration;
                }
            }
            generations.push(self.compare(
                &shared,
                lost,
                &directory.join(generation.to_string()),
            )?);
        }
        Ok(LostHistory { generations, has_base: !shared.is_empty(), gaps })
    }
}
