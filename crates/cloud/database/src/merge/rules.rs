//! The declarations with which a crate says how its tables merge: which records belong to one unit,
//! and which planner merges them.

use serde_json::Value;

use super::comparison::{Change, Changes, Name};
use super::draft::{Draft, Observed};
use crate::Result;

/// How many independent records go into one unit. A unit's transaction excludes every other writer,
/// so it must stay short.
const BATCH: usize = 100;

type Planner = Box<dyn Fn(&mut Draft<'_>) -> Result<()>>;
/// A table, and the members whose values say to which unit each of its records belongs.
type Grouping = (&'static str, &'static [&'static str]);

/// How a group of tables merges.
pub struct Rules {
    tables: Vec<&'static str>,
    /// Empty if the records are independent.
    groupings: &'static [Grouping],
    planner: Option<Planner>,
}

/// Changed records that are planned and written together.
pub struct Unit<'a> {
    /// The index of the unit's `Rules`, and the unit's name. Units merge in the order of this key.
    pub(super) key: (usize, String),
    pub(super) names: Vec<Name>,
    pub(super) planner: &'a Planner,
}

/// Builds a unit's name from the values of a record's grouping members. An interrupted merge has
/// stored such a name as its progress, so the format must not change.
fn unit_name(members: &[&str], record: &Value) -> String {
    match members {
        [member] => record[member].to_string(),
        _ => Value::from_iter(members.iter().map(|it| record[it].clone())).to_string(),
    }
}

impl Rules {
    /// Creates the rules for tables whose records depend on each other.
    ///
    /// `groupings` lists each table with some of its members. Records with equal values in those
    /// members form one unit. `planner` must be a pure function that always calls [`Draft::merge`]
    /// for each table.
    pub fn new(
        groupings: &'static [(&'static str, &'static [&'static str])],
        planner: impl Fn(&mut Draft<'_>) -> Result<()> + 'static,
    ) -> Self {
        let tables = groupings.iter().map(|it| it.0).collect();
        Self { tables, groupings, planner: Some(Box::new(planner)) }
    }

    /// Rules for tables that are not merged, because they are derived from other tables or describe
    /// running processes.
    #[must_use]
    pub fn skipped(tables: &'static [&'static str]) -> Self {
        Self { tables: tables.into(), groupings: &[], planner: None }
    }

    /// Rules for logs: the lost history's new records are added, and nothing else changes.
    #[must_use]
    pub fn appended(tables: &'static [&'static str]) -> Self {
        Self::copied(tables, |it| it.base.is_none())
    }

    /// Rules for sessions: the lost history's deletions are repeated, but no lost session returns.
    #[must_use]
    pub fn ended(tables: &'static [&'static str]) -> Self {
        Self::copied(tables, |it| it.lost.is_none())
    }

    /// Rules for bookkeeping: lost changes are copied without a report. If both histories wrote a
    /// record, the database's version stays, and there is no conflict.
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

    /// The tables that these rules cover.
    #[must_use]
    pub fn tables(&self) -> &[&'static str] {
        &self.tables
    }

    /// Lists where the declarations, the planner and the record types disagree. Only tests call
    /// this.
    pub fn mistakes(&self) -> Result<Vec<String>> {
        let changes = Changes::default();
        let observed = Observed::default();
        let mut draft = Draft::new(&changes, &[], &observed);
        let mut mistakes = Vec::new();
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

    /// Groups the changed records of these tables into units, sorted by name. `index` is the
    /// position of these rules among all rules.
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
