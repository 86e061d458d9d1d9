//! Describes which changes of a lost history a record has and lacks. It does no I/O.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Versions;

/// Removes the members with these names, at any depth.
pub(super) fn strip(value: &mut Value, names: &[&str]) {
    match value {
        Value::Object(members) => {
            members.retain(|name, _| !names.contains(&name.as_str()));
            members.values_mut().for_each(|member| strip(member, names));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| strip(item, names)),
        _ => {}
    }
}

fn members(values: [&Value; 2]) -> BTreeSet<&str> {
    let objects = values.into_iter().filter_map(Value::as_object);
    objects.flat_map(|object| object.keys().map(String::as_str)).collect()
}

/// Whether `now` has every change from `base` to `lost`. It may have others too.
fn has_changes(base: &Value, lost: &Value, now: &Value) -> bool {
    match (base, lost, now) {
        _ if lost == base || lost == now => true,
        (Value::Array(base), Value::Array(lost), Value::Array(now)) => {
            lost.iter().all(|item| base.contains(item) || now.contains(item))
                && base.iter().all(|item| lost.contains(item) || !now.contains(item))
        }
        (Value::Object(_), Value::Object(_), Value::Object(_)) => members([base, lost])
            .into_iter()
            .all(|name| has_changes(&base[name], &lost[name], &now[name])),
        _ => false,
    }
}

/// What the merge did to a record.
pub(super) fn merged(before: Option<&Value>, after: Option<&Value>) -> Option<String> {
    match (before, after) {
        (None, None) => None,
        (None, Some(_)) => Some("added".into()),
        (Some(_), None) => Some("deleted".into()),
        (Some(before), Some(after)) => {
            let mut names = members([before, after]);
            names.retain(|name| before[name] != after[name]);
            (!names.is_empty()).then(|| format!("changed {}", Vec::from_iter(names).join(", ")))
        }
    }
}

/// What the lost history did to a record and the database still lacks.
pub(super) fn left(versions: &Versions<Value>) -> Option<String> {
    let (lost, now) = match (&versions.lost, &versions.current) {
        (None, None) => return None,
        (None, Some(_)) => return Some("the lost history deleted it".into()),
        (Some(_), None) if versions.base.is_none() => {
            return Some("the lost history created it".into());
        }
        (Some(_), None) => return Some("it was deleted after the lost history changed it".into()),
        (Some(lost), Some(now)) => (lost, now),
    };
    // A write that seems to change nothing may have undone one that came just before the fork.
    let base = versions.base.as_ref().filter(|base| *base != lost).unwrap_or(now);
    let mut names = members([base, lost]);
    names.retain(|name| !has_changes(&base[name], &lost[name], &now[name]));
    (!names.is_empty())
        .then(|| format!("the lost history changed {}", Vec::from_iter(names).join(", ")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_change_is_left_unless_the_record_has_it_beside_its_own() {
        let base = json!({ "on": true, "list": [1, 2], "map": { "a": 1 }, "own": 1 });
        let lost = json!({ "on": false, "list": [2, 3], "map": { "b": 1 }, "own": 1 });
        let left = |base: &Value, current| {
            left(&Versions { base: Some(base.clone()), lost: Some(lost.clone()), current })
        };
        let both = json!({ "on": false, "list": [2, 3, 4], "map": { "b": 1, "c": 1 }, "own": 2 });
        assert_eq!(left(&base, Some(both.clone())), None);
        let unmerged = left(&base, Some(base.clone()));
        assert_eq!(unmerged.unwrap(), "the lost history changed list, map, on");
        assert_eq!(left(&lost, Some(both)).unwrap(), "the lost history changed list, map, own");
        assert_eq!(merged(Some(&base), Some(&lost)).unwrap(), "changed list, map, on");
    }
}
