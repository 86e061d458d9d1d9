//! Reads the database's histories from the store, and finds out which of their writes a given
//! database has.

use casemate_database::{Database, Position};
use casemate_restore_rules::histories::{Ancestry, DatabaseHistory, Line, Mark, Tree};
use serde::{Deserialize, Serialize};

use crate::catalog::Catalog;
use crate::contents::Reference;
use crate::layout::{self, MARKS, METADATA, Stream};
use crate::object::Header;
use crate::{Result, own_generation};

/// The cursor of the database's stream, which the header of each restore point carries.
///
/// Releases before 0.7.0 read and write only the position.
#[derive(Serialize, Deserialize)]
pub(crate) struct Cursor {
    #[serde(flatten)]
    pub(crate) position: Position,
    pub(crate) ancestry: Option<Ancestry>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) contents: Option<Reference>,
}

/// The newest backup of a history.
pub(crate) struct Head {
    pub(crate) position: Position,
    pub(crate) writer: Option<String>,
}

/// The histories and marks that the store held when it was read.
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) tree: Tree,
    /// The newest backup of each history, in the order of `tree.histories`.
    pub(crate) heads: Vec<Head>,
    /// The number of the newest object with marks. That object repeats all earlier marks.
    pub(crate) last_marks: u64,
}

pub(crate) fn line_of(generation: u64, position: &Position) -> Line {
    Line { generation, incarnation: position.incarnation.clone() }
}

fn cursor_in(header: &Header) -> Option<Cursor> {
    serde_json::from_str(header.cursor.as_ref()?).ok()
}

impl Catalog {
    /// The number of the newest object in the `marks` folder, or zero if there is none.
    pub(crate) fn last_marks(&self) -> Result<u64> {
        let objects = self.runtime.block_on(self.store.list(MARKS))?;
        let numbers = objects.iter().filter_map(|it| layout::number(it.name.rsplit('/').next()?));
        Ok(numbers.max().unwrap_or(0))
    }

    /// The intact headers of a chain.
    fn intact_headers(&self, stream: &Stream, chain: u64) -> Result<Vec<Header>> {
        let headers = self.headers(&self.listing(stream, chain)?)?;
        Ok(headers.into_iter().flatten().map(|it| it.header).collect())
    }

    /// The database position from which a generation descends, as its oldest chain records it.
    fn parent(&self, stream: &Stream) -> Result<Option<Position>> {
        for chain in self.chains(stream)? {
            let listing = self.listing(stream, chain)?;
            let Some(last) = listing.values().next_back() else { continue };
            let base = self.header(last)?.ok().and_then(|it| it.header.base);
            let Some(first) = base.and_then(|it| listing.get(&it.sequence)) else { continue };

            let lineage = match self.header(first)? {
                Ok(first) => first.header.lineage,
                // A retired signer's object verifies only with the rest of its chain.
                Err(_) => self.intact_headers(stream, chain)?.into_iter().find_map(|it| it.lineage),
            };
            return Ok(lineage.and_then(|it| serde_json::from_str(&it).ok()));
        }
        Ok(None)
    }

    /// Finds the cursor of the backup in `generation` that has exactly this position.
    fn find_cursor(&self, generation: u64, position: &Position) -> Result<Option<Cursor>> {
        let stream = Stream::new(generation, METADATA);
        for chain in self.chains(&stream)? {
            let Some(tip) = self.tip(&stream, chain)? else { continue };
            if serde_json::from_str::<Position>(&tip.cursor)?.number < position.number {
                continue;
            }

            for cursor in self.intact_headers(&stream, chain)?.iter().filter_map(cursor_in) {
                if cursor.position == *position || cursor.position.number > position.number {
                    return Ok(Some(cursor).filter(|it| it.position == *position));
                }
            }
        }
        Ok(None)
    }
}

impl Survey {
    /// Reads the newest backup of the database in each generation, and the newest marks.
    pub(crate) fn take(catalog: &Catalog) -> Result<Self> {
        let mut survey = Self { last_marks: catalog.last_marks()?, ..Self::default() };
        for generation in catalog.generations()? {
            let tip = catalog.tips(METADATA, generation, 1)?.pop();
            let Some(tip) = tip.filter(|it| it.generation == generation) else { continue };

            let Cursor { position, ancestry, .. } = serde_json::from_str(&tip.cursor)?;
            let line = line_of(generation, &position);
            let is_legacy = ancestry.is_none();
            let mut ancestry = ancestry.unwrap_or_default();
            // Backups from before 0.7.0 have no ancestry, so it is derived from their parent.
            if is_legacy && let Some(parent) = catalog.parent(&Stream::new(generation, METADATA))? {
                ancestry = survey.ancestry_at(catalog, &parent)?;
            }

            ancestry.add(&line, position.number);
            survey.tree.histories.push(DatabaseHistory { line, ancestry, is_legacy });
            survey.heads.push(Head { position, writer: tip.writer });
        }

        // Marks that cannot be verified are ignored, which leaves their histories open.
        if survey.last_marks > 0
            && let Ok(marks) = catalog.find(&layout::marks(survey.last_marks))?
        {
            let marks: Vec<Mark> = serde_json::from_str(&marks.header.cursor.unwrap_or_default())?;
            survey.tree.learn(&marks);
        }
        Ok(survey)
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&DatabaseHistory, &Head)> {
        self.tree.histories.iter().zip(&self.heads)
    }

    pub(crate) fn history(&self, generation: u64) -> Option<&DatabaseHistory> {
        self.tree.histories.iter().find(|it| it.line.generation == generation)
    }

    /// The ancestry of the backup with this position. If the store no longer has that backup, the
    /// result records only which database wrote it.
    fn ancestry_at(&self, catalog: &Catalog, position: &Position) -> Result<Ancestry> {
        if let Some((history, _)) = self.iter().find(|(_, head)| head.position == *position) {
            return Ok(history.ancestry.clone());
        }

        for history in &self.tree.histories {
            if history.line.incarnation == position.incarnation
                && history.end() >= position.number
                && let Some(cursor) = catalog.find_cursor(history.line.generation, position)?
            {
                return Ok(cursor.ancestry_in(history));
            }
        }

        let mut ancestry = Ancestry::default();
        ancestry.add_relative(&position.incarnation);
        Ok(ancestry)
    }

    /// Finds out which of the stored writes `database` contains.
    ///
    /// The evidence is the database's journal, and `stored`: the positions that the database last
    /// shipped or was restored from.
    pub(crate) fn locate(
        &self,
        catalog: &Catalog,
        database: &Database,
        stored: &[Position],
    ) -> Result<Ancestry> {
        let runtime = &catalog.runtime;
        let mut found = Ancestry::default();
        found.add_relative(&runtime.block_on(database.incarnation())?);

        let own = runtime.block_on(own_generation(database))?;
        let mut unplaced = stored.to_vec();
        for (history, Head { position, .. }) in self.iter() {
            let is_own = own == Some(history.line.generation);
            // If the store was rolled back, its newest backup can be older than anything in the
            // journal. The database's own later shipment then shows that it has those writes.
            let was_shipped = is_own
                && stored.iter().any(|it| position.precedes(it))
                && !runtime.block_on(database.lacks(position))?;
            if was_shipped || runtime.block_on(database.retains(position))? {
                found.join(&history.ancestry);
                unplaced.retain(|_| !is_own || history.is_legacy);
            }
        }

        for position in &unplaced {
            found.join(&self.ancestry_at(catalog, position)?);
        }
        Ok(found)
    }
}

impl Cursor {
    /// The ancestry of the backup with this cursor, which must be in the line of `history`.
    pub(crate) fn ancestry_in(&self, history: &DatabaseHistory) -> Ancestry {
        let inherited = || history.ancestry.clone().without(&history.line);
        let mut ancestry = self.ancestry.clone().unwrap_or_else(inherited);
        ancestry.add(&history.line, self.position.number);
        ancestry
    }
}
