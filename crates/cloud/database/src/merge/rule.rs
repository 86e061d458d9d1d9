//! The rule for every record: what only one history changed is taken, and what both changed
//! differently is a conflict. `null` stands for whatever does not exist.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

/// How well the state is known from which two histories diverged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Base {
    /// Exactly.
    #[default]
    Exact,
    /// Only an earlier state is. What seems to be the database's own change may be a shared one
    /// that the lost history undid, so it is a conflict.
    Earlier,
    /// The record may have been written between the base and the fork, and again by the database.
    /// Even a version that equals the base may then be the database's own change, such as the
    /// deletion of a record that the base never had. So every difference is a conflict.
    Doubtful,
    /// Not at all. Every difference between two versions of a record is a conflict.
    Unknown,
}

/// How the top-level members of a table's records merge. By default, each is one value.
#[derive(Clone, Copy)]
pub struct Shape {
    /// The maps and lists whose elements merge one by one.
    pub sets: &'static [&'static str],
    /// Members that count as one value.
    pub together: &'static [&'static [&'static str]],
    /// Members that never conflict, because they are derived or the table's owner combines them.
    pub derived: &'static [&'static str],
    /// The member that identifies a record within its scope, if its id is only a name.
    pub identity: Option<&'static str>,
    /// Whether a record is removed only after a waiting period, and after the backup store has the
    /// request. No history can have both created and removed such a record between two backups.
    pub has_waiting_period: bool,
}

impl Shape {
    /// Of a record in which each member is one value.
    pub const PLAIN: Self =
        Self { sets: &[], together: &[], derived: &[], identity: None, has_waiting_period: false };
    /// Of a record whose only set is its tags.
    pub const TAGGED: Self = Self { sets: &["tags"], ..Self::PLAIN };

    /// The members that it names.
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

/// An element of a list can change in place if it has an id.
fn identity(element: &Value) -> &Value {
    element.get("id").unwrap_or(element)
}

/// There is a conflict if the results for the two preferences differ.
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

        // The database has no version that the lost history's deletion would discard.
        if is_doubtful && lost.is_null() && !shape.differs(base, current) {
            return Value::Null;
        }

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

    /// Every combination of a few values, and no record.
    fn records() -> Vec<Value> {
        let (tags, lists) =
            ([json!({}), json!({ "a": 1 }), json!({ "a": 2, "b": 1 })], [json!([]), json!([1])]);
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

    /// The result without a conflict must be right whichever version the record had at the fork.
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
