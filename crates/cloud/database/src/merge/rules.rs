//! What the owner of a table declares for a merge.

use serde_json::Value;

use super::comparison::{Change, Changes, Name};
use super::draft::{Draft, Observed};
use crate::Result;

/// Independent records in one transaction, which excludes every other writer.
const BATCH: usize = 100;

type Planner = Box<dyn Fn(&mut Draft<'_>) -> Result<()>>;
/// A table, and the members whose values name the unit of each of its records.
type Grouping = (&'static str, &'static [&'static str]);

/// How some tables merge.
pub struct Rules {
    tables: Vec<&'static str>,
    /// Empty if the records are independent.
    groupings: &'static [Grouping],
    planner: Option<Planner>,
}

/// Changed records that are planned and written together.
pub struct Unit<'a> {
    /// The index of its rules, and its name. Units merge in this order.
    pub(super) key: (usize, String),
    pub(super) names: Vec<Name>,
    pub(super) planner: &'a Planner,
}

/// An interrupted merge has stored such a name, so its form must not change.
fn unit_name(members: &[&str], record: &Value) -> String {
    match members {
        [member] => record[member].to_string(),
        _ => Value::from_iter(members.iter().map(|it| record[it].clone())).to_string(),
    }
}

impl Rules {
    /// Each table comes with some members, and the records that have equal values in them belong
    /// together. `planner` must be a pure function that always calls [`Draft::merge`] for each table.
    pub fn new(
        groupings: &'static [(&'static str, &'static [&'static str])],
        planner: impl Fn(&mut Draft<'_>) -> Result<()> + 'static,
    ) -> Self {
        let tables = groupings.iter().map(|it| it.0).collect();
        Self { tables, groupings, planner: Some(Box::new(planner)) }
    }

    /// Tables that are derived from others, or describe running processes.
    #[must_use]
    pub fn skipped(tables: &'static [&'static str]) -> Self {
        Self { tables: tables.into(), groupings: &[], planner: None }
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
        Self { planner: Some(Box::new(planner)), ..Self::skipped(tables) }
    }

    /// The tables that it covers.
    #[must_use]
    pub fn tables(&self) -> &[&'static str] {
        &self.tables
    }

    /// For tests: where the declarations, the planner and the record types disagree.
    pub fn mistakes(&self) -> Result<Vec<String>> {
        let (changes, observed) = (Changes::default(), Observed::default());
        let (mut draft, mut mistakes) = (Draft::new(&changes, &[], &observed), Vec::new());
        self.planner.iter().try_for_each(|planner| planner(&mut draft))?;
        for (table, _) in self.groupings {
            if draft.shapes.iter().all(|it| it.0 != *table) {
                mistakes.push(format!("the planner does not merge {table}"));
            }
        }
        for (table, members, shape) in draft.shapes {
            let Some((_, unit)) = self.groupings.iter().find(|it| it.0 == table) else {
                mistakes.push(format!("the planner merges {table}, which is not declared"));
                continue;
            };
            let absent =
                shape.members().chain(unit.iter().copied()).filter(|it| !members.contains(it));
            mistakes.extend(absent.map(|it| format!("{table} has no member {it}")));
            if members.contains(&"tags") && !shape.sets.contains(&"tags") {
                mistakes.push(format!("the tags of {table} are not a set"));
            }
        }
        Ok(mistakes)
    }

    pub(super) fn units(&self, index: usize, changes: &Changes) -> Result<Vec<Unit<'_>>> {
        let Some(planner) = &self.planner else { return Ok(Vec::new()) };
        let mut keyed = Vec::new();
        for (name, change) in
            changes.records.iter().filter(|it| self.tables.contains(&it.0.0.as_str()))
        {
            let key = match (
                self.groupings.iter().find(|it| it.0 == name.0),
                change.lost.as_ref().or(change.base.as_ref()).or(change.seen.as_ref()),
            ) {
                (_, None) => continue,
                (Some((_, members)), Some(it)) => {
                    unit_name(members, &serde_json::from_str(&it.body)?)
                }
                (None, _) => format!("{} {}", name.0, name.1),
            };
            keyed.push((key, name));
        }
        keyed.sort();
        let groups = match self.groupings {
            [] => Vec::from_iter(keyed.chunks(BATCH)),
            _ => Vec::from_iter(keyed.chunk_by(|one, other| one.0 == other.0)),
        };
        let unit = |group: &[(String, &Name)]| {
            let names = group.iter().map(|it| it.1.clone()).collect();
            Some(Unit { key: (index, group.last()?.0.clone()), names, planner })
        };
        Ok(groups.into_iter().filter_map(unit).collect())
    }
}
