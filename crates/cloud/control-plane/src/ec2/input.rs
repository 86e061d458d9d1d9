//! The members that EC2's requests share.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Deref;

use casemate_aws_wire::{Code, Error, Member, Node, Path, Result, input};
use serde::Serialize;

/// A list that the request gives as the parameters `Name.1`, `Name.2` and so on. It is empty if
/// there are none.
#[derive(Serialize)]
pub(super) struct List<T>(Vec<T>);

impl<T: Member> Member for List<T> {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        let indexed = |(index, item): (Cow<'_, str>, _)| Some((index.parse::<u32>().ok()?, item));
        let items: BTreeMap<_, _> = match node {
            Node::Map(members) => members.into_iter().filter_map(indexed).collect(),
            _ => BTreeMap::new(),
        };
        let items = (1..).zip(items.into_values());
        let items = items.map(|(position, item)| T::read(item, &Path::Item(path, position)));
        items.collect::<Result<_>>().map(Self)
    }
}

impl<T> Deref for List<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.0
    }
}

/// Returns the value of the parameter `name`, or fails if it is missing. Handlers check this only
/// after they have authorized the call.
pub(super) fn required<'a>(name: &str, value: Option<&'a String>) -> Result<&'a str> {
    let message = || format!("The request must contain the parameter {name}.");
    value.map(String::as_str).ok_or_else(|| Error::new(Code::MissingParameter, message()))
}

/// A structure whose members are ignored.
#[derive(Serialize)]
pub(super) struct Nothing;

impl Member for Nothing {
    fn read(_: Node<'_>, _: &Path<'_>) -> Result<Self> {
        Ok(Self)
    }
}

input! {
    struct Tag { pub(super) key: Option<String>, pub(super) value: Option<String> }
    struct TagSpecification { resource_type: Option<String>, tag: List<Tag> }
    struct Filter { pub(super) name: Option<String>, pub(super) value: List<String> }
}

impl List<TagSpecification> {
    /// The tags of the one resource that an operation creates.
    pub(super) fn tags(&self) -> &[Tag] {
        self.first().map_or(&[], |specification| &specification.tag)
    }
}
