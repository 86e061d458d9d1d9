//! Preserves *unknown members*: the JSON fields that a later release has added to a record. During
//! an upgrade, this release may rewrite such a record, and serde would drop those fields.
//!
//! The unknown members are found by passing the stored JSON through the record's type, and are then
//! copied into the new JSON. A nested object is matched with its earlier version by its place, its
//! content or its *identity* (its `id` or `name`). If a member has no certain place, the write is
//! refused. This module does no I/O, and `docs/internals/formats.md` has the rules.

#[cfg(test)]
mod tests;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{Error, Record, Result};

/// The members that serve as a nested object's identity, in order of preference.
const IDENTITIES: [&str; 2] = ["id", "name"];

/// A record type with its Rust type erased, for code that is not generic.
#[derive(Clone, Copy)]
pub(crate) struct Type {
    pub(crate) table: &'static str,
    /// Parses JSON as the record type and serializes it again, which drops the unknown members.
    round_trip: fn(&str) -> serde_json::Result<String>,
}

fn round_trip<R: Serialize + DeserializeOwned>(content: &str) -> serde_json::Result<String> {
    serde_json::to_string(&serde_json::from_str::<R>(content)?)
}

impl Type {
    pub(crate) fn of<R: Record>() -> Self {
        Self { table: R::TABLE, round_trip: round_trip::<R> }
    }

    fn read(self, value: &Value) -> serde_json::Result<Value> {
        serde_json::from_str(&(self.round_trip)(&value.to_string())?)
    }

    /// Returns the new JSON, `content`, with the unknown members of the record's `earlier` versions
    /// added. The caller must have verified those versions. The members come from the first
    /// version, and the other versions serve only for nested objects that the first lacks.
    pub(crate) fn rewrite(self, id: &str, content: String, earlier: &[&str]) -> Result<String> {
        let mut is_all_known = true;
        for version in earlier {
            is_all_known &= (self.round_trip)(version)? == *version;
        }
        if is_all_known {
            return Ok(content);
        }

        // A version can also differ from its round trip in form alone, without any unknown member.
        let versions = earlier.iter().map(|it| self.split(it)).collect::<Result<Vec<_>>>()?;
        let parts = Vec::from_iter(versions.iter().map(|[whole, known]| Part { whole, known }));
        if parts.iter().all(|it| it.whole == it.known) {
            return Ok(content);
        }

        let plain: Value = serde_json::from_str(&content)?;
        let mut result = plain.clone();
        let mut movable = Vec::new();
        parts.iter().for_each(|it| it.collect_movable(&mut movable));
        let refuse = |member: &str| Error::UnknownMember {
            table: self.table,
            id: id.into(),
            member: member.into(),
        };
        carry(parts.first().copied(), &mut result, &movable).map_err(refuse)?;

        if result == plain {
            return Ok(content);
        }
        if parts.first().is_some_and(|it| *it.whole == result) {
            // The stored bytes are returned as they are, so that an unchanged record is not
            // written.
            return Ok(earlier[0].into());
        }

        // An unknown member must not change what this release reads.
        if self.read(&result).is_ok_and(|it| it == plain) {
            return Ok(result.to_string());
        }
        Err(refuse(parts.iter().find_map(|it| it.first_unknown()).unwrap_or_default()))
    }

    /// Parses a stored version, and returns it with and without its unknown members.
    fn split(self, content: &str) -> Result<[Value; 2]> {
        let whole: Value = serde_json::from_str(content)?;
        let read = self.read(&whole)?;
        let mut absent = Vec::new();
        find_absent(&whole, &read, "", &mut absent);

        // A member can be absent after the round trip although the type knows it: an alias, a
        // retired member, or a default that is not serialized. To tell these from unknown members,
        // the probe gives them a value that fits no type. Only an unknown member is then still
        // ignored.
        let are_ignored = |members: &[(String, &str)]| {
            let mut probe = whole.clone();
            for (parent, name) in members {
                if let Some(parent) = probe.pointer_mut(parent) {
                    parent[*name] = json!([{}, 0.5]);
                }
            }
            self.read(&probe).is_ok_and(|it| it == read)
        };
        if !absent.is_empty() && !are_ignored(&absent) {
            absent.retain(|it| are_ignored(std::slice::from_ref(it)));
        }

        let mut known = whole.clone();
        for (parent, name) in absent {
            known.pointer_mut(&parent).and_then(Value::as_object_mut).map(|it| it.remove(name));
        }
        Ok([whole, known])
    }
}

/// Collects the members of `whole` that `read` lacks, each as the JSON pointer of its parent object
/// and its name. `at` is the pointer of `whole` itself.
fn find_absent<'a>(whole: &'a Value, read: &Value, at: &str, found: &mut Vec<(String, &'a str)>) {
    match (whole, read) {
        (Value::Object(whole), Value::Object(read)) => {
            for (name, member) in whole {
                let inner = || format!("{at}/{}", name.replace('~', "~0").replace('/', "~1"));
                match read.get(name) {
                    Some(read) if read == member => {}
                    Some(read) => find_absent(member, read, &inner(), found),
                    None => found.push((at.into(), name)),
                }
            }
        }
        (Value::Array(whole), Value::Array(read)) => {
            // `read` is cycled because it can be shorter: a set merges elements that differ only in
            // unknown members.
            for (index, (whole, read)) in whole.iter().zip(read.iter().cycle()).enumerate() {
                find_absent(whole, read, &format!("{at}/{index}"), found);
            }
        }
        _ => {}
    }
}

fn identity(value: &Value) -> Option<&str> {
    IDENTITIES.iter().find_map(|name| value.get(name)?.as_str())
}

/// A value in an earlier version of a record, with and without its unknown members.
#[derive(Clone, Copy)]
struct Part<'a> {
    whole: &'a Value,
    known: &'a Value,
}

impl<'a> Part<'a> {
    fn member(self, name: &str) -> Option<Self> {
        Some(Self { whole: self.whole.get(name)?, known: self.known.get(name)? })
    }

    fn elements(self) -> impl Iterator<Item = Self> {
        let [whole, known] = [self.whole, self.known].map(|it| it.as_array().into_iter().flatten());
        whole.zip(known).map(|(whole, known)| Self { whole, known })
    }

    fn children(self) -> impl Iterator<Item = Self> {
        let members = self.known.as_object().into_iter().flatten();
        members.filter_map(move |(name, _)| self.member(name)).chain(self.elements())
    }

    fn unknown(self) -> impl Iterator<Item = (&'a String, &'a Value)> {
        self.whole
            .as_object()
            .into_iter()
            .flatten()
            .filter(move |it| self.known.get(it.0).is_none())
    }

    fn first_unknown(self) -> Option<&'a str> {
        let own = self.unknown().next().map(|it| it.0.as_str());
        own.or_else(|| self.children().find_map(Self::first_unknown))
    }

    /// Collects the nested values that contain unknown members, and that could be recognized if
    /// they moved elsewhere in the record: array elements, and objects with an identity.
    fn collect_movable(self, found: &mut Vec<Self>) {
        for child in self.children().filter(|it| it.whole != it.known) {
            if self.known.is_array() || identity(child.known).is_some() {
                found.push(child);
            }
            child.collect_movable(found);
        }
    }

    /// Whether `value`, from another place in the new record, is this part after a move. It must be
    /// equal to the part, or have the same identity and the same member names.
    fn has_become(self, value: &Value) -> bool {
        let has_same_names = || match (self.known, value) {
            (Value::Object(old), Value::Object(new)) => old.keys().eq(new.keys()),
            _ => false,
        };
        self.known == value
            || identity(value).is_some()
                && identity(value) == identity(self.known)
                && has_same_names()
    }
}

/// Copies the unknown members of `old` into `new`, the value that replaces it, recursively. Nested
/// values that have moved are looked up in `movable`. The error is the name of an unknown member
/// that has no certain place in `new`.
fn carry<'a>(
    old: Option<Part<'a>>,
    new: &mut Value,
    movable: &[Part<'a>],
) -> std::result::Result<(), &'a str> {
    let moved = |value: &Value| movable.iter().copied().find(|it| it.has_become(value));
    match new {
        Value::Object(members) => {
            for (name, member) in &mut *members {
                let same = old.and_then(|it| it.member(name));
                let same = same.filter(|it| identity(it.known) == identity(member));
                carry(
                    same.or_else(|| identity(member).and_then(|_| moved(member))),
                    member,
                    movable,
                )?;
            }

            for (name, value) in old.into_iter().flat_map(Part::unknown) {
                members.entry(name).or_insert_with(|| value.clone());
            }
        }
        Value::Array(elements) => {
            let mut left = Vec::from_iter(old.into_iter().flat_map(Part::elements));
            let mut take = |element: &Value| {
                let at = left.iter().position(|it| it.known == element).or_else(|| {
                    let id = identity(element)?;
                    left.iter().position(|it| identity(it.known) == Some(id))
                });
                at.map(|at| left.remove(at))
            };
            let same = Vec::from_iter(elements.iter().map(&mut take));

            // Without an identity, a changed element looks like a removed and an added one.
            let has_added = same.iter().any(Option::is_none);
            let is_doubtful = |it: &&Part<'_>| {
                identity(it.known).is_none() && (has_added || elements.contains(it.known))
            };
            if let Some(member) = left.iter().filter(is_doubtful).find_map(|it| it.first_unknown())
            {
                return Err(member);
            }

            for (element, same) in elements.iter_mut().zip(same) {
                carry(same.or_else(|| moved(element)), element, movable)?;
            }
        }
        _ => {}
    }
    Ok(())
}
