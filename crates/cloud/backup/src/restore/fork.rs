//! Collects the evidence about writes that two histories share, but that their base lacks. The
//! *base* is the last backup that both histories have.
//!
//! The backup is always a little behind the database, so two histories rarely diverge exactly at a
//! backup. [`Fork`] uses this evidence to find the records that were written in between.

use std::collections::BTreeSet;

use casemate_aws_wire::{Timestamp, UnixMillis};
use casemate_database::{Base, Comparison, Database, Entry, FirstLost, Fork, Position};
use casemate_restore_rules::histories::{Ancestry, Tree};

use super::Archive;
use super::history::Point;
use super::walk::Object;
use crate::Result;
use crate::histories::survey::{Cursor, line_of};
use crate::layout::{METADATA, Stream};

/// The restore point that follows a base in one history.
#[derive(Clone)]
pub(super) struct NextPoint {
    pub(super) generation: u64,
    pub(super) position: Position,
    /// The objects that this restore point adds to its chain.
    pub(super) objects: Vec<Object>,
    /// Whether the objects begin a chain.
    pub(super) is_full: bool,
}

/// The period from a base to the first lost backup, within which the histories diverged.
pub(super) struct Unshipped {
    base_time: UnixMillis,
    first_lost: NextPoint,
    /// See [`FirstLost::is_direct`].
    is_direct: bool,
    /// Whether the database's journal reaches back to the base.
    has_journal: bool,
}

impl Unshipped {
    /// Returns a warning if the merge may miss changes. That is so if the journal does not reach
    /// back to the base and the first lost backup is a full one, because only an increment shows a
    /// write that the lost history has undone.
    pub(super) fn gap(&self) -> Option<String> {
        let period = [self.base_time, self.first_lost.position.time];
        let [from, until] = period.map(|time| Timestamp(time).iso8601());
        let is_blind = self.is_direct && self.first_lost.is_full && !self.has_journal;
        is_blind.then(|| {
            format!(
                "the merge cannot tell whether the lost history undid writes from between {from} \
                 and {until}: check the permissions and credentials that were created in that time"
            )
        })
    }
}

impl Archive {
    /// The first intact restore point of the database in a generation.
    fn first_point(&self, generation: u64) -> Result<Option<NextPoint>> {
        let stream = Stream::new(generation, METADATA);
        for chain in self.catalog.chains(&stream)? {
            let mut objects = self.planner(generation, None).walk(&stream, chain, None)?.objects;
            let Some(last) = objects.iter().position(Object::is_point) else { continue };
            let Some(cursor) = &objects[last].verified.header.cursor else { continue };

            let Cursor { position, .. } = serde_json::from_str(cursor)?;
            objects.truncate(last + 1);
            return Ok(Some(NextPoint { generation, position, objects, is_full: true }));
        }
        Ok(None)
    }

    /// The first restore point after `base` that the history with the ancestry `own` has, and the
    /// history with the ancestry `other` lacks.
    fn next_point(
        &self,
        base: &Point,
        [own, other]: [&Ancestry; 2],
        tree: &Tree,
    ) -> Result<Option<NextPoint>> {
        let base_line = line_of(base.generation, &base.position);
        let next = base.next.as_ref();
        if let Some(next) = next.filter(|next| next.position.number <= own.revision(&base_line)) {
            return Ok(Some(next.clone()));
        }

        let mut lines = tree.histories.iter().map(|history| &history.line);
        let later = lines.find(|line| {
            line.generation > base.generation && own.revision(line) > other.revision(line)
        });
        later.map_or(Ok(None), |line| self.first_point(line.generation))
    }

    /// Finds the period after `base` in which the histories diverged. `lost` and `current` are
    /// their ancestries.
    ///
    /// Returns `None` if they diverged exactly at `base`, because one of them got the base through
    /// a restore or a merge.
    pub(super) fn unshipped(
        &self,
        base: &Point,
        certainty: Base,
        [lost, current]: [&Ancestry; 2],
        tree: &Tree,
        database: &Database,
    ) -> Result<Option<Unshipped>> {
        let Some(first_lost) = self.next_point(base, [lost, current], tree)? else {
            return Ok(None);
        };
        let first_own = self.next_point(base, [current, lost], tree)?.map(|next| next.position);

        // A restore gives the database a new incarnation. So a history that has no later backup of
        // the base's incarnation has no write of that database after the base either.
        let runtime = &self.catalog.runtime;
        let incarnation = &base.position.incarnation;
        let has_journal = runtime.block_on(database.retains(&base.position))?;
        let lost_continues = first_lost.position.incarnation == *incarnation;
        // The journal of the base's own database shows whether it has the base only through a merge.
        let database_continues = if runtime.block_on(database.incarnation())? == *incarnation {
            !runtime.block_on(database.lacks(&base.position))?
        } else {
            first_own.as_ref().is_some_and(|own| own.incarnation == *incarnation)
        };
        if certainty == Base::Exact && !(lost_continues && database_continues) {
            return Ok(None);
        }

        let is_direct =
            lost_continues && first_own.is_none_or(|own| own.time > first_lost.position.time);
        let base_time = base.position.time;
        Ok(Some(Unshipped { base_time, first_lost, is_direct, has_journal }))
    }

    /// The names of the records that the first lost backup changes.
    fn changed_by(&self, next: &NextPoint, base: &Point) -> Result<BTreeSet<(String, String)>> {
        if !next.is_full {
            let mut names = BTreeSet::new();
            self.read_entries(&next.objects, &mut |entry| {
                if let Entry::Record { table, id, .. } | Entry::Deleted { table, id } = entry {
                    names.insert((table, id));
                }
                Ok(())
            })?;
            return Ok(names);
        }

        let mut comparison = Comparison::new(Fork::default());
        self.read_entries(&base.objects, &mut |entry| {
            comparison.index(entry);
            Ok(())
        })?;
        self.read_entries(&next.objects, &mut |entry| {
            comparison.add_lost(entry);
            Ok(())
        })?;
        Ok(comparison.differing())
    }

    /// Finds the records that were written between the base and the fork, from the first lost
    /// backup and the database's journal.
    pub(super) fn fork(
        &self,
        base: &Point,
        unshipped: &Unshipped,
        database: &Database,
    ) -> Result<Fork> {
        let Unshipped { first_lost, is_direct, has_journal, .. } = unshipped;
        if !first_lost.objects.iter().all(|object| self.can_open(object)) {
            return Err(super::history::other_key(first_lost.generation));
        }
        let changed = self.changed_by(first_lost, base)?;

        let written = if *has_journal {
            let written = database.written_since_base(&base.position, &first_lost.position);
            self.catalog.runtime.block_on(written)?
        } else {
            None
        };
        let is_full = first_lost.is_full;
        Ok(Fork::new(written, FirstLost { changed, is_full, is_direct: *is_direct }))
    }
}
