//! The [`Draft`], on which a planner works out the writes for one unit of related records.
//!
//! A draft does no I/O. If the planner asks for a record that has not been read yet, it gets
//! `None`, and the draft notes the request. The merge then reads the record, and runs the planner
//! again from the start. So a planner must not read a clock or generate an id, or each run could
//! ask for other records.

use std::collections::{BTreeMap, BTreeSet};

use casemate_aws_wire::{AccountId, Region, UnixMillis};
use casemate_crypto::digest::sha256;
use serde_json::Value;

use super::comparison::{Change, Changes, Name, Stored, digest, name};
use super::conflict::Conflict;
use super::rule::{Base, Rule, Shape, differing};
use crate::unknown::Type;
use crate::writes::Write;
use crate::{Record, Result, Writes, members, records};

const NO_COMMON_STATE: &str =
    "the histories differ, and the store lacks the state from which they diverged";

/// Records by name. `None` stands for a record that does not exist.
pub(super) type Rows = BTreeMap<Name, Option<Stored>>;

/// A read of one table.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Query {
    Id(String),
    Scope(String),
    All,
}

/// The reads that the merge has made for a planner so far, and their results.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) queries: BTreeSet<(String, Query)>,
    pub(super) rows: Rows,
}

/// What a merge does about a record.
#[derive(Clone)]
pub enum Effect {
    /// The merge applies the change that the text describes.
    Merged(String),
    /// The merge leaves the change out, for this reason.
    Left(String),
    /// The merge leaves the decision to the operator.
    Conflict(Box<Conflict>),
}

/// One line of a merge's report.
#[derive(Clone)]
pub struct Reported {
    /// The record's table.
    pub table: String,
    /// The record's id.
    pub id: String,
    /// The record's owner, or empty.
    pub account: AccountId,
    /// The record's region, or empty.
    pub region: Region,
    /// What the merge does about the record.
    pub effect: Effect,
}

/// The three versions of one record, and the result of merging them. A planner may change the
/// result before it passes this to [`Draft::accept`].
///
/// `None` means that the record does not exist in that version.
pub struct Merged<R> {
    /// The version from before the histories diverged.
    pub base: Option<R>,
    /// The version at the end of the lost history.
    pub lost: Option<R>,
    /// The version that the database has now.
    pub current: Option<R>,
    /// What the merge writes.
    pub result: Option<R>,
    /// What the operator can choose instead, if there is a conflict.
    pub alternative: Option<R>,
    /// Whether the database has changed the record since the base, or may have. Changes of derived
    /// members do not count.
    pub has_changed: bool,
    /// Whether `base` may not be the version from which the histories diverged, and the database
    /// may have written the record since. A difference between `lost` and `current` can then be the
    /// change of either history, which the common rule ignores for derived members.
    pub is_ambiguous: bool,
    reasons: Vec<String>,
    whole: Whole,
}

/// The versions of a [`Merged`] as JSON, before a planner changes them. Unlike the typed versions,
/// they keep the members that this release does not know.
struct Whole {
    lost: Value,
    current: Value,
    result: Value,
    alternative: Value,
}

impl<R: Clone> Merged<R> {
    /// The result, if the database does not have the record.
    pub fn added(&self) -> Option<&R> {
        self.result.as_ref().filter(|_| self.current.is_none())
    }

    /// The database's record, if the result is its deletion.
    pub fn deleted(&self) -> Option<&R> {
        self.current.as_ref().filter(|_| self.result.is_none())
    }

    /// Whether the operator has to decide.
    pub const fn is_conflict(&self) -> bool {
        !self.reasons.is_empty()
    }

    /// Makes the record a conflict, without changing the result. Each reason is listed once.
    pub fn flag(&mut self, reason: impl Into<String>) {
        let reason = reason.into();
        if !self.reasons.contains(&reason) {
            self.reasons.push(reason);
        }
    }

    /// Makes an ambiguous record a conflict, because its versions differ in a derived member that
    /// its owner controls.
    pub fn flag_ambiguity(&mut self) {
        self.flag(NO_COMMON_STATE);
    }

    /// Makes the record a conflict, and keeps the database's version as the result.
    pub fn hold(&mut self, reason: impl Into<String>) {
        self.result.clone_from(&self.current);
        self.whole.result.clone_from(&self.whole.current);
        self.flag(reason);
    }

    /// Applies `change` to both the result and the alternative.
    pub fn adjust(&mut self, change: impl Fn(&mut R)) {
        self.result.iter_mut().chain(&mut self.alternative).for_each(change);
    }
}

/// The writes and the report of one unit.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) writes: Rows,
    pub(super) lines: Vec<Reported>,
}

/// A planner's view of the database, in which it collects the writes for one unit. Reads through
/// the draft see the draft's earlier writes.
pub struct Draft<'a> {
    changes: &'a Changes,
    names: &'a [Name],
    observed: &'a Observed,
    /// The owner of the unit's records, if they do not name one themselves.
    pub account: AccountId,
    /// The reads that the planner has asked for, and that have not been made yet.
    pub(super) unobserved: BTreeSet<(String, Query)>,
    pub(super) plan: Plan,
    /// Each table that was merged, with its members and its shape. Only `Rules::mistakes` uses
    /// this.
    pub(super) shapes: Vec<(&'static str, &'static [&'static str], Shape)>,
}

pub(super) fn parse<R: Record>(stored: Option<&Stored>) -> Result<Option<R>> {
    Ok(stored.map(|it| serde_json::from_str(&it.body)).transpose()?)
}

/// Converts a stored record to JSON by way of its Rust type. That fills in the defaults of members
/// that an earlier release did not write, so that versions by different releases compare equal.
fn normalized<R: Record>(stored: &Stored) -> Result<Value> {
    completed(&serde_json::from_str::<R>(&stored.body)?, &[&stored.body])
}

/// Converts a record to JSON, and adds the members of its `earlier` versions that this release does
/// not know.
fn completed<R: Record>(record: &R, earlier: &[&str]) -> Result<Value> {
    let content = Type::of::<R>().rewrite(&record.id(), serde_json::to_string(record)?, earlier)?;
    Ok(serde_json::from_str(&content)?)
}

/// Converts a planner's version of a record to JSON, or to `null` if there is none. The members
/// that this release does not know are taken from those `earlier` versions that exist.
fn planned<R: Record>(record: Option<&R>, earlier: [&Value; 3]) -> Result<Value> {
    let earlier =
        Vec::from_iter(earlier.iter().filter(|it| !it.is_null()).map(|it| it.to_string()));
    let earlier = Vec::from_iter(earlier.iter().map(String::as_str));
    record.map_or(Ok(Value::Null), |it| completed(it, &earlier))
}

/// Merges the base, lost and current version of a record. The rule runs once with each preference,
/// and there is a conflict if the two results differ.
fn apply_rule<R: Record>(
    shape: &Shape,
    versions: &[Value; 3],
    certainty: Base,
) -> Result<Merged<R>> {
    let [base, lost, current] = versions;
    let [result, alternative] = [false, true]
        .map(|prefers_lost| Rule { certainty, prefers_lost }.record(shape, versions.each_ref()));
    let reason = match certainty {
        Base::Exact => "both histories changed it",
        _ => NO_COMMON_STATE,
    };

    Ok(Merged {
        has_changed: certainty >= Base::Doubtful || shape.differs(base, current),
        is_ambiguous: certainty >= Base::Doubtful || certainty == Base::Earlier && base != current,
        reasons: Vec::from_iter((result != alternative).then(|| reason.into())),
        base: serde_json::from_value(base.clone())?,
        lost: serde_json::from_value(lost.clone())?,
        current: serde_json::from_value(current.clone())?,
        result: serde_json::from_value(result.clone())?,
        alternative: serde_json::from_value(alternative.clone())?,
        whole: Whole { lost: lost.clone(), current: current.clone(), result, alternative },
    })
}

impl<'a> Draft<'a> {
    pub(super) fn new(changes: &'a Changes, names: &'a [Name], observed: &'a Observed) -> Self {
        let (account, unobserved, plan, shapes) = Default::default();
        Self { changes, names, observed, account, unobserved, plan, shapes }
    }

    /// Whether the operator has chosen these changes. A planner must then skip the checks that hold
    /// a change back only as a precaution.
    #[must_use]
    pub const fn is_decided(&self) -> bool {
        self.changes.is_decided
    }

    /// The time of the lost history's last backup.
    #[must_use]
    pub const fn end_time(&self) -> UnixMillis {
        self.changes.period.1
    }

    /// Requests a read for the planner's next run, unless it has been made.
    fn ask(&mut self, table: &str, query: Query) {
        let query = (table.to_owned(), query);
        if !self.observed.queries.contains(&query) {
            self.unobserved.insert(query);
        }
    }

    /// The database's version of a record, without the draft's writes.
    fn before(&mut self, name: &Name) -> Option<&'a Stored> {
        if !self.observed.rows.contains_key(name) {
            self.ask(&name.0, Query::Id(name.1.clone()));
        }
        self.observed.rows.get(name)?.as_ref()
    }

    /// Reads the record with this id.
    pub fn get<R: Record>(&mut self, id: &str) -> Result<Option<R>> {
        let name = name(R::TABLE, id);
        let before = self.before(&name);
        parse(self.plan.writes.get(&name).map_or(before, Option::as_ref))
    }

    /// Reads the records of `scope`, or the whole table.
    pub fn list<R: Record>(&mut self, scope: Option<&str>) -> Result<Vec<R>> {
        let rows = self.rows(R::TABLE, scope).into_iter();
        rows.map(|it| Ok(serde_json::from_str(&it.body)?)).collect()
    }

    fn rows(&mut self, table: &str, scope: Option<&str>) -> Vec<&Stored> {
        self.ask(table, scope.map_or(Query::All, |it| Query::Scope(it.into())));
        let mut rows = BTreeMap::new();
        for layer in [&self.observed.rows, &self.plan.writes] {
            rows.extend(layer.range(name(table, "")..).take_while(|it| it.0.0 == table));
        }
        rows.into_values()
            .flatten()
            .filter(|it| scope.is_none_or(|scope| it.scope == scope))
            .collect()
    }

    /// Whether the database has written a record since the histories diverged, or may have.
    pub fn has_changed<R: Record>(&mut self, id: &str) -> bool {
        let name = name(R::TABLE, id);
        self.changes.certainty == Base::Unknown
            || self.changes.records.get(&name).is_some_and(|it| it.certainty == Base::Doubtful)
            || self.before(&name).map(digest) != self.changes.digests.get(&name).copied()
    }

    /// Whether the base lacks a record, or may lack it.
    #[must_use]
    pub fn is_new<R: Record>(&self, id: &str) -> bool {
        self.changes.certainty == Base::Unknown
            || !self.changes.digests.contains_key(&name(R::TABLE, id))
    }

    /// The lost history's version of a record, if that history changed it. The record need not be
    /// in this unit.
    pub fn lost<R: Record>(&self, id: &str) -> Result<Option<R>> {
        parse(self.lost_row(&name(R::TABLE, id)))
    }

    fn lost_row(&self, name: &Name) -> Option<&'a Stored> {
        self.changes.records.get(name)?.lost.as_ref()
    }

    /// Writes a record without reporting it. Members that this release does not know are kept from
    /// the version that it replaces, or else from the lost version.
    pub fn put<R: Record>(&mut self, record: &R) -> Result<()> {
        self.write(Type::of::<R>(), records::Stored::of_record(record)?)
    }

    /// Like [`Self::put`], but for a record that was made from its lost version. The unknown
    /// members are taken from that version.
    pub fn put_lost<R: Record>(&mut self, record: &R) -> Result<()> {
        let name = name(R::TABLE, &record.id());
        let lost = self.lost_row(&name).cloned();
        self.plan.writes.insert(name, lost);
        self.put(record)
    }

    /// Applies `writes` without reporting them.
    pub fn apply(&mut self, writes: Writes) -> Result<()> {
        for write in writes.0 {
            match write {
                Write::Put(record_type, row) => self.write(record_type, row)?,
                Write::Delete(table, id) => drop(self.plan.writes.insert((table.into(), id), None)),
            }
        }
        Ok(())
    }

    fn write(&mut self, record_type: Type, row: records::Stored) -> Result<()> {
        let records::Stored { id, scope, mut body } = row;
        let name = (record_type.table.to_owned(), id);
        if body.starts_with('{') {
            let before = self.before(&name);
            let lost = self.lost_row(&name);
            let replaced = self.plan.writes.get(&name).and_then(Option::as_ref).or(before);
            let earlier = Vec::from_iter(replaced.into_iter().chain(lost).map(|it| &*it.body));
            body = record_type.rewrite(&name.1, body, &earlier)?;
        }
        self.plan.writes.insert(name, Some(Stored { scope, body }));
        Ok(())
    }

    /// Deletes a record without reporting it.
    pub fn delete<R: Record>(&mut self, id: &str) {
        self.plan.writes.insert(name(R::TABLE, id), None);
    }

    /// Copies the unit's wanted changes as whole records, without reporting them. A change is
    /// copied if the database has not changed the record, or if the change is a deletion.
    pub(super) fn copy(&mut self, is_wanted: fn(&Change) -> bool) {
        for name in self.names {
            let change = &self.changes.records[name];
            let current = self.before(name);
            let is_free =
                current == change.base.as_ref() || change.lost.is_none() && change.base.is_some();
            if is_free && change.base != change.lost && is_wanted(change) {
                self.plan.writes.insert(name.clone(), change.lost.clone());
            }
        }
    }

    /// Merges the versions of each of the unit's records in the table of `R`. Nothing is written
    /// until the planner passes a result to [`Self::accept`].
    pub fn merge<R: Record>(&mut self, shape: &Shape) -> Result<Vec<Merged<R>>> {
        self.shapes.push((R::TABLE, members::top_level::<R>(), *shape));

        // Collects the base, lost and current version of each record, by the record's identity.
        let mut found = BTreeMap::<String, ([Value; 3], Base)>::new();
        let mut scopes = BTreeSet::new();
        let mut written = BTreeSet::new();
        let mut first_written = BTreeMap::new();
        for name in self.names.iter().filter(|it| it.0 == R::TABLE) {
            let change = &self.changes.records[name];
            // Such a record cannot be created and removed between two backups. So the lost history
            // never had it, and has not deleted it.
            if shape.has_waiting_period && change.is_unstored && change.lost.is_none() {
                continue;
            }

            written.extend(change.was_written.then_some(&name.1));
            first_written.extend(change.first_written.map(|time| (&name.1, time)));
            let versions = [change.base.as_ref(), change.lost.as_ref(), self.before(name)];
            for (index, stored) in versions.into_iter().enumerate() {
                let Some(stored) = stored else { continue };
                let value = normalized::<R>(stored)?;
                let key = shape.identity.map_or_else(|| name.1.clone(), |it| value[it].to_string());
                let entry = found.entry(key).or_default();
                (entry.0[index], entry.1) = (value, entry.1.max(change.certainty));
                scopes.insert(stored.scope.as_str());
            }
        }

        if let Some(identity) = shape.identity {
            // The database may have renamed a record, so its current version is found by identity.
            for scope in scopes {
                for stored in self.rows(R::TABLE, Some(scope)) {
                    let value = normalized::<R>(stored)?;
                    found.entry(value[identity].to_string()).and_modify(|it| it.0[2] = value);
                }
            }
        }

        // The lost history cannot have deleted what was created after its end, or too late for its
        // waiting period to pass. But it may have deleted an earlier record with the same id, which
        // counts as a version of the same record unless the table has an identity.
        let newest = shape.newest_removable(self.end_time());
        let is_after = |it: &Value, time| it["created"].as_i64().map(UnixMillis) > Some(time);
        found.retain(|key, ([base, lost, current], _)| {
            let is_new = base.is_null() && lost.is_null() && is_after(current, newest);
            let is_replacement = first_written.get(key).is_some_and(|it| is_after(current, *it));
            !is_new || is_replacement || written.contains(key)
        });
        found.retain(|_, ([base, lost, _], certainty)| base != lost || *certainty != Base::Exact);

        found
            .values()
            .map(|(versions, certainty)| apply_rule(shape, versions, *certainty))
            .collect()
    }

    fn owner<R: Record>(&self, record: &R) -> Result<(AccountId, Region)> {
        let value = serde_json::to_value(record)?;
        let account = value["account"].as_str().unwrap_or(&self.account);
        let region = value["region"].as_str().unwrap_or_default();
        Ok((AccountId::new(account), Region::new(region)))
    }

    /// Adds a line to the report.
    pub fn report<R: Record>(&mut self, record: &R, effect: Effect) -> Result<()> {
        let (account, region) = self.owner(record)?;
        let table = R::TABLE.into();
        self.plan.lines.push(Reported { table, id: record.id(), account, region, effect });
        Ok(())
    }

    /// Writes and reports the result of a merged record. If there is a conflict, it also stores and
    /// reports that.
    pub fn accept<R: Record>(&mut self, merged: &Merged<R>) -> Result<()> {
        let Merged { lost, current, result, alternative, reasons, base, whole, .. } = merged;
        let Some(record) = [result, current, lost, base].into_iter().flatten().next() else {
            return Ok(());
        };

        let before = &whole.current;
        let kept = planned(result.as_ref(), [&whole.result, before, &whole.lost])?;
        if *before != kept {
            if let Some(current) = current {
                // Deletes the record under its current name, unless the plan has already given that
                // name to another record.
                self.plan.writes.entry(name(R::TABLE, &current.id())).or_default();
            }
            if let Some(result) = result {
                let content = serde_json::to_string(result)?;
                let body = Type::of::<R>().rewrite(&result.id(), content, &[&kept.to_string()])?;
                let stored = Stored { scope: result.scope(), body };
                self.plan.writes.insert(name(R::TABLE, &result.id()), Some(stored));
            }
            let what = match (current, result) {
                (None, _) => "added".into(),
                (_, None) => "deleted".into(),
                _ => format!("changed {}", Vec::from_iter(differing(before, &kept)).join(", ")),
            };
            self.report(record, Effect::Merged(what))?;
        }

        if reasons.is_empty() {
            return Ok(());
        }

        let reason = reasons.join("; ");
        let (account, _) = self.owner(record)?;
        let subject = serde_json::to_vec(&(
            R::TABLE,
            record.id(),
            self.end_time(),
            result.is_some(),
            lost.is_some(),
        ))?;
        let conflict = Conflict {
            id: hex::encode(&sha256(&[&subject])[..6]),
            account,
            table: R::TABLE.into(),
            record: record.id(),
            reason,
            scope: record.scope(),
            kept,
            lost: planned(alternative.as_ref(), [&whole.alternative, &whole.lost, before])?,
        };
        self.put(&conflict)?;
        self.report(record, Effect::Conflict(Box::new(conflict)))
    }
}
