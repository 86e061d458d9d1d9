//! What the owner of a table declares for a merge.

use serde_json::Value;

use super::comparison::{Change, Changes, Name};
use super::draft::Draft;
use crate::Result;

/// Independent records in one transaction, which excludes every other writer.
const BATCH: usize = 100;

type Planner = Box<dyn Fn(&mut Draft<'_>) -> Result<()>>;
/// Names the unit of a record, from its table and its content.
type UnitOf = fn(&str, &Value) -> Value;

/// How some tables merge.
pub struct Rules {
    pub(super) tables: &'static [&'static str],
    unit_of: Option<UnitOf>,
    planner: Option<Planner>,
}

/// Changed records that are planned and written together.
pub struct Unit<'a> {
    /// The index of its rules, and its name. Units merge in this order.
    pub(super) key: (usize, String),
    pub(super) names: Vec<Name>,
    pub(super) planner: &'a Planner,
}

impl Rules {
    /// The records for which `unit_of` gives the same value, from their table and content, belong
    /// together. `planner` must be a pure function.
    pub fn new(
        tables: &'static [&'static str],
        unit_of: UnitOf,
        planner: impl Fn(&mut Draft<'_>) -> Result<()> + 'static,
    ) -> Self {
        Self { tables, unit_of: Some(unit_of), planner: Some(Box::new(planner)) }
    }

    /// Tables that are derived from others, or describe running processes.
    #[must_use]
    pub const fn skipped(tables: &'static [&'static str]) -> Self {
        Self { tables, unit_of: None, planner: None }
    }

    /// Logs, to which the lost records are added.
    #[must_use]
    pub fn appended(tables: &'static [&'static str]) -> Self {
        Self::copied(tables, |it| it.base.is_none())
    }

    /// Sessions, which end as they did in the lost history, and never return.
    #[must_use]
    pub fn ended(tables: &'static [&'static str]) -> Self {
        Self::copied(tables, |it| it.lost.is_none())
    }

    /// Bookkeeping, in which the database's record silently stays if both histories changed it.
    #[must_use]
    pub fn quiet(tables: &'static [&'static str]) -> Self {
        Self::copied(tables, |_| true)
    }

    fn copied(tables: &'static [&'static str], is_wanted: fn(&Change) -> bool) -> Self {
        let planner = move |draft: &mut Draft<'_>| {
            draft.copy(is_wanted);
            Ok(())
        };
        Self { tables, unit_of: None, planner: Some(Box::new(planner)) }
    }

    pub(super) fn units(&self, index: usize, changes: &Changes) -> Result<Vec<Unit<'_>>> {
        let Some(planner) = &self.planner else { return Ok(Vec::new()) };
        let mut keyed = Vec::new();
        for (name, change) in
            changes.records.iter().filter(|it| self.tables.contains(&it.0.0.as_str()))
        {
            let key = match (
                self.unit_of,
                change.lost.as_ref().or(change.base.as_ref()).or(change.seen.as_ref()),
            ) {
                (_, None) => continue,
                (Some(unit_of), Some(it)) => {
                    unit_of(&name.0, &serde_json::from_str(&it.body)?).to_string()
                }
                (None, _) => format!("{} {}", name.0, name.1),
            };
            keyed.push((key, name));
        }
        keyed.sort();
        let groups = match self.unit_of {
            Some(_) => Vec::from_iter(keyed.chunk_by(|one, other| one.0 == other.0)),
            None => Vec::from_iter(keyed.chunks(BATCH)),
        };
        let unit = |group: &[(String, &Name)]| {
            let names = group.iter().map(|it| it.1.clone()).collect();
            Some(Unit { key: (index, group.last()?.0.clone()), names, planner })
        };
        Ok(groups.into_iter().filter_map(unit).collect())
    }
}
