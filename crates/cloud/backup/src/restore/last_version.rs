//! Finds the last stored version of records that the database no longer has, such as a deleted key.
//!
//! Only backups from which the database descends are searched, and not lost or discarded histories.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use casemate_aws_wire::UnixMillis;
use casemate_database::{Database, Entry, Position};

use super::Archive;
use super::history::other_key;
use super::walk::Object;
use crate::histories::Review;
use crate::layout::{METADATA, Stream};
use crate::{Error, Result};

/// A record as the store last had it.
pub struct LastVersion {
    /// The record. Its MAC has not been verified.
    pub entry: Entry,
    /// The generation that holds the record.
    pub generation: u64,
    /// When the store received the record's deletion, or when the chain ended if it has no
    /// deletion. Key material is destroyed only after the store has the deletion, so it still
    /// existed then.
    pub time: UnixMillis,
}

/// Several records as the store last had them.
#[derive(Default)]
pub struct LastVersions {
    /// The records by id, each with a flag that is set if a later version may be missing. Their
    /// MACs have not been verified.
    pub records: BTreeMap<String, (Entry, bool)>,
    /// Why the search has left out some backups.
    pub obstacle: Option<String>,
}

/// The part of a chain from which the database descends.
struct Ancestor {
    generation: u64,
    objects: Vec<Object>,
    /// Describes the unusable object that follows `objects`, if there is one.
    fault: Option<String>,
}

/// A record's table and id.
type Name<'a> = (&'a str, &'a str);

#[derive(Default)]
struct Replay {
    last: Option<Entry>,
    is_deleted: bool,
    damage: Option<String>,
}

/// Drops the restore points after the revision `until`.
fn truncate(objects: &mut Vec<Object>, until: u64) -> Result<()> {
    while let Some(last) = objects.last() {
        if let Some(cursor) = last.verified.header.cursor.as_ref().filter(|_| last.is_point())
            && serde_json::from_str::<Position>(cursor)?.number <= until
        {
            break;
        }
        objects.pop();
    }
    Ok(())
}

impl Archive {
    /// Reads `objects` in order, and returns the last version of one record and whether it was
    /// deleted afterwards.
    fn replay(&self, objects: &[Object], name: Name<'_>) -> Result<Replay> {
        let mut last = None;
        let mut is_deleted = false;
        let damage = self.read_intact(objects, &mut |entry| {
            match &entry {
                Entry::Record { table, id, .. } if (&**table, &**id) == name => {
                    (last, is_deleted) = (Some(entry), false);
                }
                Entry::Deleted { table, id } if (&**table, &**id) == name => is_deleted = true,
                _ => {}
            }
            Ok(())
        })?;
        Ok(Replay { last, is_deleted, damage })
    }

    /// The time of the first backup in which the record is deleted, after its last version.
    fn deletion_time(&self, objects: &[Object], name: Name<'_>) -> Result<Option<UnixMillis>> {
        let mut time = None;
        for backup in objects.split_inclusive(Object::is_point).rev() {
            let Replay { last, is_deleted, .. } = self.replay(backup, name)?;
            if is_deleted {
                time = backup.last().map(Object::time);
            }
            if last.is_some() {
                break;
            }
        }
        Ok(time)
    }

    /// Calls `visit` for each chain of the database's stream, the newest first, until it breaks.
    /// Each chain is cut off before the first write that `database` lacks.
    fn search<T>(
        &self,
        database: &Database,
        mut visit: impl FnMut(Ancestor) -> Result<ControlFlow<T>>,
    ) -> Result<Option<T>> {
        let (tree, ancestry) = Review::new(&self.catalog, database)?.read()?;
        for line in tree.histories.iter().rev().map(|it| &it.line) {
            let generation = line.generation;
            let until = ancestry.revision(line);
            let stream = Stream::new(generation, METADATA);
            for chain in self.catalog.chains(&stream)?.into_iter().rev().filter(|_| until > 0) {
                let mut walk = self.planner(generation, None).walk(&stream, chain, None)?;
                truncate(&mut walk.objects, until)?;

                let fault = walk.fault.map(|(place, it)| format!("{} {it}", stream.object(place)));
                let ancestor = Ancestor { generation, objects: walk.objects, fault };
                if let ControlFlow::Break(found) = visit(ancestor)? {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// Searches the chains, the newest first, for the last version of one record. Fails if damage
    /// may hide a later version.
    pub fn last_version(&self, database: &Database, name: Name<'_>) -> Result<Option<LastVersion>> {
        let mut damage: Option<String> = None;
        let hidden = |it| Error::Other(format!("the backup store may hide it, because {it}"));

        let found = self.search(database, |Ancestor { generation, objects, fault }| {
            if !objects.iter().all(|it| self.can_open(it)) {
                return Err(other_key(generation));
            }

            let replay = self.replay(&objects, name)?;
            damage = damage.take().or(replay.damage).or(fault);
            let Some(entry) = replay.last else { return Ok(ControlFlow::Continue(())) };

            let time = match damage.clone() {
                _ if replay.is_deleted => self.deletion_time(&objects, name)?,
                Some(damage) => return Err(hidden(damage)),
                None => objects.last().map(Object::time),
            };
            Ok(ControlFlow::Break(time.map(|time| LastVersion { entry, generation, time })))
        })?;

        found.map_or_else(|| damage.map_or(Ok(None), |it| Err(hidden(it))), Ok)
    }

    /// Searches the chains, the newest first, for the records of `table` with these ids. It stops
    /// when it has found them all, or at a chain that the archive cannot decrypt.
    pub fn last_versions(
        &self,
        database: &Database,
        table: &str,
        ids: impl Iterator<Item = String>,
    ) -> Result<LastVersions> {
        let mut wanted = BTreeSet::from_iter(ids);
        let mut found = LastVersions::default();
        self.search(database, |Ancestor { generation, objects, fault }| {
            if !objects.iter().all(|it| self.can_open(it)) {
                found.obstacle = Some(other_key(generation).to_string());
                return Ok(ControlFlow::Break(()));
            }

            let mut records = BTreeMap::new();
            let damage = self.read_intact(&objects, &mut |entry| {
                match &entry {
                    Entry::Record { table: own, id, .. } if own == table && wanted.contains(id) => {
                        records.insert(id.clone(), (entry, false));
                    }
                    // If a row vanishes before its last change is shipped, the backup has a
                    // deletion in place of that change. The version before may thus be outdated.
                    Entry::Deleted { table: own, id } if own == table => {
                        records
                            .entry(id.clone())
                            .and_modify(|(_, is_outdated)| *is_outdated = true);
                    }
                    _ => {}
                }
                Ok(())
            })?;

            found.obstacle = found.obstacle.take().or(damage).or(fault);
            for (id, (entry, is_outdated)) in records {
                wanted.remove(&id);
                found.records.insert(id, (entry, is_outdated || found.obstacle.is_some()));
            }
            Ok(if wanted.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(found)
    }
}
