//! The three-way merge of one record, which is the same for every table.
//!
//! A change that only one history made is taken. If both histories changed the same thing
//! differently, that is a conflict. Records are JSON values here, and `null` stands for a record or
//! member that does not exist.

use std::collections::BTreeSet;
use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use serde_json::{Map, Value};

/// The shortest time from a request to delete a key, a backup or an account until its deletion.
const WAITING_PERIOD_MIN: Duration = Duration::from_hours(7 * 24);

/// How well the merge knows the state from which two histories diverged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Base {
    /// The base is exactly that state.
    #[default]
    Exact,
    /// The base is an earlier state. What looks like the database's own change may then be a shared
    /// change that the lost history undid, so it is a conflict.
    Earlier,
    /// The record may have been written between the base and the fork, and again by the database.
    /// Even a version that equals the base may then be the database's own change, such as the
    /// deletion of a record that the base never had. So every difference is a conflict.
    Doubtful,
    /// There is no base. Every difference between two versions of a record is a conflict.
    Unknown,
}

/// Says how the top-level members of a table's records merge. By default, each member merges as one
/// indivisible value.
#[derive(Clone, Copy)]
pub struct Shape {
    /// The members that are maps or lists whose elements merge one by one.
    pub sets: &'static [&'static str],
    /// Groups of members that merge as one value, so that all come from the same history.
    pub together: &'static [&'static [&'static str]],
    /// Members that never conflict, because they are derived or the table's planner combines them.
    pub derived: &'static [&'static str],
    /// The member that identifies a record within its scope, for a table in which the id is a name
    /// that can change.
    pub identity: Option<&'static str>,
    /// Whether a record is removed only after a waiting period, and after the backup store has the
    /// request. No history can have both created and removed such a record between two backups.
    pub has_waiting_period: bool,
}

impl Shape {
    /// The shape of a record in which each member is one value.
    pub const PLAIN: Self =
        Self { sets: &[], together: &[], derived: &[], identity: None, has_waiting_period: false };
    /// The shape of a record whose only set is its tags.
    pub const TAGGED: Self = Self { sets: &["tags"], ..Self::PLAIN };

    /// The latest creation time of a record that a history can have removed by the time `end`.
    pub(super) fn newest_removable(&self, end: UnixMillis) -> UnixMillis {
        if self.has_waiting_period { end - WAITING_PERIOD_MIN } else { end }
    }

    /// All members that the shape names.
    pub(super) fn members(&self) -> impl Iterator<Item = &'static str> {
        let lists = self.together.iter().copied().chain([self.sets, self.derived]);
        lists.flatten().copied().chain(self.identity)
    }

    /// Whether two versions differ in more than derived members.
    pub(super) fn differs(&self, one: &Value, other: &Value) -> bool {
        one.is_null() != other.is_null()
            || differing(one, other).any(|it| !self.derived.contains(&it))
    }
}

fn members<const N: usize>(values: [&Value; N]) -> BTreeSet<&str> {
    values
        .into_iter()
        .filter_map(Value::as_object)
        .flat_map(Map::keys)
        .map(String::as_str)
        .collect()
}

/// The names of the members in which two records differ.
pub(super) fn differing<'a>(one: &'a Value, other: &'a Value) -> impl Iterator<Item = &'a str> {
    members([one, other]).into_iter().filter(move |it| one[it] != other[it])
}

/// What identifies an element of a list: its `id` if it has one, so that the element can change in
/// place, and otherwise its whole value.
fn identity(element: &Value) -> &Value {
    element.get("id").unwrap_or(element)
}

/// The merge rule, with a preference for the history that wins if both made a change. A record is
/// in conflict if the two preferences give different results.
#[derive(Clone, Copy)]
pub(super) struct Rule {
    pub(super) certainty: Base,
    pub(super) prefers_lost: bool,
}

impl Rule {
    fn takes_lost<T: PartialEq>(self, [base, lost, current]: &[T; 3]) -> bool {
        match self.certainty {
            Base::Exact | Base::Earlier if current == base => true,
            Base::Exact if lost == base => false,
            _ => self.prefers_lost,
        }
    }

    /// The rule for a derived member, which never conflicts.
    fn for_derived(self) -> Self {
        let is_doubtful = self.certainty == Base::Doubtful;
        let certainty = if is_doubtful { Base::Earlier } else { self.certainty };
        Self { certainty, prefers_lost: false }
    }

    fn choose<T: PartialEq + Copy>(self, versions: [T; 3]) -> T {
        versions[if self.takes_lost(&versions) { 1 } else { 2 }]
    }

    /// Merges a map or a list element by element.
    fn set(self, versions @ [base, lost, current]: [&Value; 3]) -> Value {
        if base == current || base == lost || lost == current {
            return self.choose(versions).clone();
        }

        let (Value::Array(lost), Value::Array(current)) = (lost, current) else {
            let chosen = members(versions)
                .into_iter()
                .map(|key| (key, self.choose(versions.map(|it| &it[key]))));
            return chosen
                .filter(|(_, it)| !it.is_null())
                .map(|(key, it)| (key, it.clone()))
                .collect();
        };

        let known = Vec::from_iter(current.iter().map(identity));
        let keys =
            known.iter().copied().chain(lost.iter().map(identity).filter(|it| !known.contains(it)));
        let find =
            |key| versions.map(|list| list.as_array()?.iter().find(|it| identity(it) == key));
        keys.filter_map(|key| self.choose(find(key))).cloned().collect()
    }

    /// Merges the base, the lost and the current version of a record.
    pub(super) fn record(
        self,
        shape: &Shape,
        versions @ [base, lost, current]: [&Value; 3],
    ) -> Value {
        let is_doubtful = self.certainty == Base::Doubtful;
        if base.is_null() && current.is_null() {
            let may_be_deleted = is_doubtful && !shape.has_waiting_period;
            return if may_be_deleted && !self.prefers_lost { current } else { lost }.clone();
        }

        // The lost history deleted the record, and the database has no change of its own that the
        // deletion would discard.
        if is_doubtful && lost.is_null() && !shape.differs(base, current) {
            return Value::Null;
        }

        // One history deleted the record. A change of only derived members does not count against
        // that.
        if lost.is_null() || current.is_null() {
            let compared = versions.map(|it| if shape.differs(base, it) { it } else { base });
            return if self.takes_lost(&compared) { lost } else { current }.clone();
        }

        let mut merged = Map::new();
        for name in members([lost, current]) {
            let group = shape.together.iter().copied().find(|it| it.contains(&name));
            let group = group.unwrap_or_else(|| std::slice::from_ref(&name));
            let values = versions.map(|it| Vec::from_iter(group.iter().map(|name| &it[name])));
            let rule = if shape.derived.contains(&name) { self.for_derived() } else { self };
            let value = match shape.sets.contains(&name) {
                true => Some(rule.set(versions.map(|it| &it[name]))),
                false => if rule.takes_lost(&values) { lost } else { current }.get(name).cloned(),
            };
            merged.extend(value.map(|it| (name.to_owned(), it)));
        }
        merged.into()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const SHAPE: Shape = Shape {
        sets: &["tags", "list"],
        together: &[&["policy", "ids"]],
        derived: &["timer"],
        ..Shape::PLAIN
    };

    fn both(certainty: Base, versions: [&Value; 3]) -> [Value; 2] {
        [false, true].map(|prefers_lost| Rule { certainty, prefers_lost }.record(&SHAPE, versions))
    }

    /// Returns records with every combination of a few values, and `null` for an absent record.
    fn records() -> Vec<Value> {
        let tags = [json!({}), json!({ "a": 1 }), json!({ "a": 2, "b": 1 })];
        let lists = [json!([]), json!([1])];
        let record = |n: usize| json!({ "tags": tags[n % 3], "list": lists[n / 3 % 2], "policy": n / 6 % 2, "ids": n / 12 });
        (0..24).map(record).chain([Value::Null]).collect()
    }

    #[test]
    fn the_change_of_one_history_is_taken_whole_and_the_rule_is_symmetric() {
        let records = records();
        for (base, one) in records.iter().flat_map(|base| records.iter().map(move |it| (base, it)))
        {
            for versions in [[base, one, base], [base, base, one], [base, one, one]] {
                assert_eq!(both(Base::Exact, versions).each_ref(), [one; 2]);
            }
            assert_eq!(both(Base::Earlier, [base, base, one]).each_ref(), [one, base]);
            if !one.is_null() {
                assert_eq!(both(Base::Unknown, [&Value::Null, base, one]).each_ref(), [one, base]);
            }
            for other in &records {
                let [kept, taken] = both(Base::Exact, [base, one, other]);
                assert_eq!(both(Base::Exact, [base, other, one]), [taken, kept]);
            }
        }
    }

    /// A result without a conflict must be right for any version that the record could have had at
    /// the fork.
    #[test]
    fn a_doubtful_record_merges_without_a_conflict_only_if_the_fork_does_not_matter() {
        let records = records();
        for base in &records {
            for lost in &records {
                for current in &records {
                    let [kept, taken] = both(Base::Doubtful, [base, lost, current]);
                    let is_plain_deletion = lost.is_null() && base == current;
                    let expected = if is_plain_deletion { [lost; 2] } else { [current, lost] };
                    assert_eq!([&kept, &taken], expected);
                }
            }
        }
    }

    #[test]
    fn a_doubtful_record_with_a_waiting_period_returns() {
        let shape = Shape { has_waiting_period: true, ..SHAPE };
        let rule = Rule { certainty: Base::Doubtful, prefers_lost: false };
        let lost = json!({ "policy": 1 });
        assert_eq!(rule.record(&shape, [&Value::Null, &lost, &Value::Null]), lost);
    }

    #[test]
    fn an_element_with_an_id_that_both_changed_is_a_conflict() {
        let [base, lost, current] =
            [0, 1, 2].map(|port| json!({ "list": [{ "id": "a", "port": port }] }));
        assert_eq!(both(Base::Exact, [&base, &lost, &current]), [current, lost]);
    }

    #[test]
    fn elements_merge_apart_and_a_policy_stays_with_its_ids() {
        let base = json!({ "list": [1, 2], "tags": { "a": 1 }, "policy": 0, "ids": 0, "timer": 0 });
        let lost = json!({ "list": [2, 3], "tags": {}, "policy": 0, "ids": 1, "timer": 1 });
        let current = json!({ "list": [1, 2, 4], "tags": { "a": 1, "b": 1 }, "policy": 1, "ids": 0, "timer": 2 });
        let [kept, taken] = both(Base::Exact, [&base, &lost, &current]);
        assert_eq!(
            kept,
            json!({ "list": [2, 4, 3], "tags": { "b": 1 }, "policy": 1, "ids": 0, "timer": 2 })
        );
        assert_eq!(Vec::from_iter(differing(&kept, &taken)), ["ids", "policy"]);
    }
}
