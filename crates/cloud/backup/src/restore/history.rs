//! Reads what a merge needs from the store.
//!
//! For each open history, that is two states of the database: the history's *end*, which is its
//! last backup, and its *base*, the last backup that it shares with the running database. The
//! records in which they differ are the lost writes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use casemate_aws_wire::UnixMillis;
use casemate_database::{Base, Comparison, Database, Entry, Ledger, Merge, Position};
use casemate_restore_rules::histories::{Ancestry, DatabaseHistory, Tree};
use futures_util::{StreamExt as _, stream};

use super::fork::{NextPoint, Unshipped};
use super::walk::Object;
use super::{Archive, RestoreError};
use crate::catalog::{Catalog, PARALLEL_REQUESTS};
use crate::histories::memory::Memory;
use crate::histories::survey::Cursor;
use crate::histories::{self, Review};
use crate::layout::{self, METADATA, Stream};
use crate::object::{End, Fault, OBJECT_BYTES_MAX};
use crate::stores::{self, mark::Marked};
use crate::{Error, Result, StoredHistory};

/// A restore point of the database.
pub(super) struct Point {
    pub(super) generation: u64,
    pub(super) position: Position,
    pub(super) ancestry: Ancestry,
    /// The objects of the point's chain, up to and including the point.
    pub(super) objects: Vec<Object>,
    /// The next restore point in the same generation, if there is one.
    pub(super) next: Option<NextPoint>,
}

/// The histories that a merge brings back, and what it cannot bring back.
#[derive(Default)]
pub struct LostHistories {
    /// The open histories, in the order in which they are merged.
    pub histories: Vec<LostHistory>,
    /// The writes that the database will contain once all these histories are merged.
    pub merged: Ancestry,
    /// The generations that have the lost writes.
    pub generations: Vec<u64>,
    /// Describes the lost writes that the merge cannot read, or may miss.
    pub gaps: Vec<String>,
    /// The objects at which a history breaks off, and which the store may return later.
    pub unreadable: Vec<String>,
    /// Every history of the store, with its verdict after the merge.
    pub afterwards: Vec<StoredHistory>,
}

/// The end of an open history, and the last state that it shares with the database.
pub struct LostHistory {
    end: Point,
    base: Option<Point>,
    /// Set if the two histories may share writes that the base lacks.
    unshipped: Option<Unshipped>,
    /// How well the base matches the state from which the histories diverged.
    pub certainty: Base,
    /// Whether the base or the end was signed with credentials that have been retired since.
    pub has_retired_signer: bool,
}

impl LostHistory {
    /// The database position of the history's last backup.
    #[must_use]
    pub const fn end(&self) -> &Position {
        &self.end.position
    }
}

/// Collects the wanted blobs from a backup's entries. It writes them to files, because they can be
/// large.
struct Spool<'a> {
    directory: &'a Path,
    wanted: &'a BTreeSet<String>,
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
            if *part == 0 && self.wanted.contains(name) {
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

pub(super) fn other_key(generation: u64) -> Error {
    let error = RestoreError::OtherKey(generation);
    Error::Other(format!("{error}: pass that one too with --recovery-key"))
}

impl Archive {
    /// Fails if none of the recovery keys can decrypt the generation.
    pub fn check_key(&self, generation: u64) -> Result<()> {
        match self.catalog.find(&layout::claim(generation))? {
            Ok(it) if !self.keys.contains_key(&it.header.recipient) => Err(other_key(generation)),
            _ => Ok(()),
        }
    }

    /// Finds the last intact restore point of a history that `is_wanted` accepts.
    fn last_point(
        &self,
        history: &DatabaseHistory,
        is_wanted: impl Fn(&Position) -> Result<bool>,
    ) -> Result<Option<Point>> {
        let generation = history.line.generation;
        let stream = Stream::new(generation, METADATA);
        let mut next = None;
        for chain in self.catalog.chains(&stream)?.into_iter().rev() {
            let mut objects = self.planner(generation, None).walk(&stream, chain, None)?.objects;
            while let Some(last) = objects.last() {
                if let Some(cursor) =
                    last.verified.header.cursor.as_ref().filter(|_| last.is_point())
                {
                    let cursor: Cursor = serde_json::from_str(cursor)?;
                    let ancestry = cursor.ancestry_in(history);
                    let position = cursor.position;
                    if is_wanted(&position)? {
                        return Ok(Some(Point { generation, position, ancestry, objects, next }));
                    }

                    let before = objects[..objects.len() - 1].iter().rposition(Object::is_point);
                    let objects = objects[before.map_or(0, |it| it + 1)..].to_vec();
                    let is_full = before.is_none();
                    next = Some(NextPoint { generation, position, objects, is_full });
                }
                objects.pop();
            }
        }
        Ok(None)
    }

    /// Describes the object at which the generation's newest chain of the database breaks off, if
    /// the store has that object but does not return it, as when it is archived.
    fn find_unreadable(&self, generation: u64) -> Result<Option<String>> {
        let stream = Stream::new(generation, METADATA);
        for chain in self.catalog.chains(&stream)?.into_iter().rev() {
            let walk = self.planner(generation, None).walk(&stream, chain, None)?;
            if let Some((place, fault @ Fault::Unreadable(_))) = walk.fault {
                return Ok(Some(format!("{} {fault}", stream.object(place))));
            }
            if !walk.objects.is_empty() {
                break;
            }
        }
        Ok(None)
    }

    /// Finds the base for the lost history that ends at `end`, and checks that the recovery keys
    /// can decrypt both. `current` is the database's ancestry.
    fn with_base(
        &self,
        end: Point,
        tree: &Tree,
        current: &Ancestry,
        database: &Database,
    ) -> Result<LostHistory> {
        let shared = end.ancestry.shared_with(current);
        let mut candidates = Vec::new();
        for history in tree.histories.iter().filter(|it| end.ancestry.revision(&it.line) > 0) {
            // The database may have a backup's writes but have lost its record of shipping them.
            // Its journal then shows that it has them.
            let is_shared = |it: &Position| {
                Ok(it.number <= shared.revision(&history.line)
                    || it.number <= end.ancestry.revision(&history.line)
                        && self.catalog.runtime.block_on(database.retains(it))?)
            };
            candidates.extend(self.last_point(history, is_shared)?);
        }

        let best =
            tree.best_base(&Vec::from_iter(candidates.iter().map(|it| &it.ancestry)), &shared);
        let certainty = match best {
            Some((_, true)) => Base::Exact,
            Some(_) => Base::Earlier,
            None => Base::Unknown,
        };
        let base = best.map(|(index, _)| candidates.swap_remove(index));

        let unshipped = match &base {
            Some(base) => {
                self.unshipped(base, certainty, [&end.ancestry, current], tree, database)?
            }
            None => None,
        };

        let mut has_retired_signer = false;
        for Point { generation, objects, .. } in base.iter().chain([&end]) {
            if !objects.iter().all(|it| self.can_open(it)) {
                return Err(other_key(*generation));
            }
            has_retired_signer |=
                objects.iter().any(|it| it.verified.signer != self.catalog.signer);
        }
        Ok(LostHistory { end, base, unshipped, certainty, has_retired_signer })
    }

    /// Finds the histories to merge. Each is compared with the database as it will be after the
    /// histories before it are merged.
    fn find_lost(
        &self,
        database: &Database,
        memory: Option<Memory>,
        ledger: Option<Ledger>,
    ) -> Result<LostHistories> {
        if let Some(signer) = self.claimant(None)?.filter(|it| *it != self.catalog.signer) {
            return Err(Error::Other(format!(
                "the store's newest generation was signed by {signer}: pass the recovery key that \
                 names this signer, and the older ones"
            )));
        }

        let review = Review::new(&self.catalog, database)?;
        let (tree, before) =
            review.combine(&memory.unwrap_or_default(), &ledger.unwrap_or_default());

        let mut lost = LostHistories::default();
        let mut current = before.clone();
        while let Some((history, until)) = tree.next_to_merge(&current) {
            let end = self.last_point(history, |it| Ok(it.number <= until))?;
            if end.as_ref().is_none_or(|it| it.position.number < until) {
                let generation = history.line.generation;
                let unreadable = self.find_unreadable(generation)?;
                let state =
                    if unreadable.is_some() { "cannot be read from" } else { "is damaged in" };
                lost.gaps.push(format!("the end of generation {generation} {state} the store"));
                lost.unreadable.extend(unreadable);
            }

            if let Some(end) = end {
                lost.merged.join(&end.ancestry);
                let history = self.with_base(end, &tree, &current, database)?;
                lost.gaps.extend(history.unshipped.as_ref().and_then(Unshipped::gap));
                lost.histories.push(history);
            }

            lost.merged.add(&history.line, until);
            current.join(&lost.merged);
        }

        for DatabaseHistory { line, .. } in &tree.histories {
            if current.revision(line) > before.revision(line) {
                self.check_key(line.generation)?;
                lost.generations.push(line.generation);
            }
        }
        Ok(LostHistories { afterwards: histories::list(&review.survey, &tree, &current), ..lost })
    }

    /// Finds the histories that `database` lacks. Fails unless the recovery keys can decrypt every
    /// generation that the merge needs.
    pub fn lost_histories(&self, database: &Database) -> Result<LostHistories> {
        let runtime = &self.catalog.runtime;
        let memory = runtime.block_on(database.get(Memory::ID))?;
        let mut lost =
            self.find_lost(database, memory, runtime.block_on(database.get(Ledger::ID))?)?;

        let known = runtime.block_on(stores::read(database))?;
        if let Marked::Moved(mark) = self.catalog.mark(&self.catalog.claims()?)?
            && known.must_heed(&mark, self.catalog.store.address())
            && known.current().is_none_or(|it| !mark.to.may_be(it.address()))
        {
            let to = mark.to;
            lost.gaps.push(format!("any later writes are in {to}, to which the store has moved"));
        }
        Ok(lost)
    }

    /// Runs the checks of [`Self::lost_histories`] before the database's credentials are available,
    /// and so without verifying its records' MACs. Returns whether a history reaches back to
    /// retired credentials.
    pub fn check_merge(&self, database: &Database) -> Result<bool> {
        let runtime = &self.catalog.runtime;
        let memory = runtime.block_on(database.get_unverified(Memory::ID))?;
        let ledger = runtime.block_on(database.get_unverified(Ledger::ID))?;
        Ok(self
            .find_lost(database, memory, ledger)?
            .histories
            .iter()
            .any(|it| it.has_retired_signer))
    }

    /// Like `read_intact`, but fails at a damaged object.
    pub(super) fn read_entries(
        &self,
        objects: &[Object],
        visit: &mut dyn FnMut(Entry) -> Result<()>,
    ) -> Result<()> {
        self.read_intact(objects, visit)?.map_or(Ok(()), |damage| Err(Error::Other(damage)))
    }

    /// Decrypts backups of the database, and calls `visit` with each entry. At a damaged object, it
    /// stops and returns a description of that object.
    pub(super) fn read_intact(
        &self,
        objects: &[Object],
        visit: &mut dyn FnMut(Entry) -> Result<()>,
    ) -> Result<Option<String>> {
        let Catalog { store, runtime, .. } = &self.catalog;
        let reads = stream::iter(objects).map(|it| store.fetch(&it.listed, OBJECT_BYTES_MAX));
        let mut reads = std::pin::pin!(reads.buffered(PARALLEL_REQUESTS));

        // An object can end in the middle of a line, so the rest of the line waits here.
        let mut pending = Vec::new();
        for Object { listed, verified, .. } in objects {
            let bytes = runtime.block_on(reads.next()).unwrap_or(Ok(Err(Fault::Missing)))?;
            let key = self.keys.get(&verified.header.recipient);
            match bytes.and_then(|bytes| verified.open(&bytes, key.ok_or(Fault::Changed)?)) {
                Ok(content) => pending.extend_from_slice(content.expose()),
                Err(fault) => return Ok(Some(format!("{} {fault}", listed.name))),
            }

            let end = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |it| it + 1);
            for entry in serde_json::Deserializer::from_slice(&pending[..end]).into_iter() {
                visit(entry?)?;
            }
            pending.drain(..end);
        }
        Ok(None)
    }

    /// Copies the `wanted` blobs of a history's end into files in `directory`, which it creates.
    ///
    /// Returns the files by the blobs' names. A blob is left out if the history does not have it,
    /// or if its part of the `contents` stream is damaged.
    pub fn read_lost_blobs(
        &self,
        history: &LostHistory,
        wanted: &BTreeSet<String>,
        directory: &Path,
    ) -> Result<BTreeMap<String, PathBuf>> {
        let Point { generation, objects, .. } = &history.end;
        std::fs::create_dir(directory)?;
        let mut spool = Spool { directory, wanted, files: BTreeMap::new(), count: 0 };

        // The database's own chain is read first, because it often has all wanted blobs. A blob
        // never changes, so the order does not affect the result.
        self.read_entries(objects, &mut |entry| spool.take(&entry))?;
        let mut found = std::mem::take(&mut spool.files);
        if found.len() == wanted.len() {
            return Ok(found);
        }

        let (contents, _) = self.planner(*generation, None).contents(objects)?;
        for batch in contents.split_inclusive(|it| it.verified.header.end != End::Nothing) {
            match self.read_intact(batch, &mut |entry| spool.take(&entry))? {
                None => found.append(&mut spool.files),
                Some(_) => spool.files.clear(),
            }
        }
        Ok(found)
    }

    /// Compares a history's end with its base, and returns the merge of the differences.
    pub fn read_lost(&self, history: &LostHistory, database: &Database) -> Result<Merge> {
        let LostHistory { end, base, unshipped, certainty, .. } = history;
        let runtime = &self.catalog.runtime;
        let _context = runtime.enter();

        // Without a base, the history is compared with the database itself.
        let read_base = |visit: &mut dyn FnMut(Entry) -> Result<()>| {
            if let Some(base) = base {
                return self.read_entries(&base.objects, visit);
            }
            let mut export = runtime.block_on(database.export())?;
            export.omit_blobs();
            while let Some(entries) = runtime.block_on(export.next())? {
                entries.into_iter().try_for_each(&mut *visit)?;
            }
            Ok(())
        };

        let fork = base.as_ref().zip(unshipped.as_ref());
        let fork =
            fork.map(|(base, unshipped)| self.fork(base, unshipped, database)).transpose()?;

        // The base is read twice, so that only the changed records are kept in memory.
        let mut changes = Comparison::new(fork.unwrap_or_default());
        read_base(&mut |entry| {
            changes.index(entry);
            Ok(())
        })?;
        self.read_entries(&end.objects, &mut |entry| {
            changes.add_lost(entry);
            Ok(())
        })?;
        read_base(&mut |entry| {
            changes.add_base(entry);
            Ok(())
        })?;

        let base_time = base.as_ref().map_or(UnixMillis::EPOCH, |it| it.position.time);
        let period = (base_time, &end.position);
        Ok(runtime.block_on(Merge::new(database, changes, *certainty, period))?)
    }
}
