//! Validation of names, tags and policy documents.

use std::ops::RangeInclusive;

use casemate_aws_wire::{
    Code, Error, Member, Node, Path, Result, Tags, add_tags, enumeration, is_tag_text, limits,
    members, validate,
};
use serde::Serialize;

use crate::policy::{Policy, PolicyKind, same_key};

/// The maximum length of a policy document in AWS's API model. The quota for each kind of policy is
/// checked separately.
const DOCUMENT_BYTES: usize = 131_072;

/// The input of an operation that has no parameters beyond the common ones, which name an entity or
/// a page.
#[derive(Serialize)]
pub(crate) struct NoMembers;

impl Member for NoMembers {
    fn read(_: Node<'_>, _: &Path<'_>) -> Result<Self> {
        Ok(Self)
    }
}

#[derive(Serialize)]
pub(crate) struct Tag {
    key: String,
    value: Option<String>,
}

members!(Tag { key, value });

enumeration! {
    enum EntityType {
        User = "User", Role = "Role", Group = "Group", Local = "LocalManagedPolicy", Aws = "AWSManagedPolicy",
    }
    enum PolicyUsage { Policy = "PermissionsPolicy", Boundary = "PermissionsBoundary" }
}

pub(crate) fn check_name<'a>(
    member: &str,
    name: &'a str,
    length: RangeInclusive<usize>,
) -> Result<&'a str> {
    validate::length(member, name.len(), length)?;
    let valid = name.chars().all(|c| c.is_ascii_alphanumeric() || "_+=,.@-".contains(c));
    validate::pattern(member, valid, r"[\w+=,.@-]+")?;
    Ok(name)
}

/// Validates a list of tags and converts it to a map. A repeated key keeps its last value.
fn tag_map(list: &[Tag]) -> Result<Tags> {
    validate::length("tags", list.len(), 0..=limits::TAGS)?;
    let pair = |tag: &Tag| (tag.key.clone(), tag.value.clone().unwrap_or_default());
    add_tags(Tags::new(), &list.iter().map(pair).collect())
}

/// Validates a request's `Tags`. Two keys that differ only in case count as duplicates, and are
/// refused.
pub(crate) fn requested_tags(list: Option<Vec<Tag>>) -> Result<Tags> {
    let list = list.unwrap_or_default();
    let tags = tag_map(&list)?;
    let repeats = |(at, key): (usize, &String)| tags.keys().take(at).any(|it| same_key(it, key));
    if tags.len() < list.len() || tags.keys().enumerate().any(repeats) {
        let message = "Duplicate tag keys found. Please note that Tag keys are case insensitive.";
        return Err(Error::new(Code::InvalidInput, message));
    }
    Ok(tags)
}

pub(crate) fn tag_keys(member: &str, keys: Vec<String>) -> Result<Vec<String>> {
    validate::length(member, keys.len(), 0..=limits::TAGS)?;
    for key in &keys {
        validate::length(member, key.chars().count(), 1..=128)?;
        validate::pattern(member, is_tag_text(key), r"[\p{L}\p{Z}\p{N}_.:/=+\-@]+")?;
    }
    Ok(keys)
}

/// Adds the `added` tags. Each replaces an existing tag with the same key, ignoring case.
pub(super) fn replace_tags(tags: &mut Tags, added: &Tags) -> Result<()> {
    tags.retain(|key, _| !added.keys().any(|new| same_key(new, key)));
    *tags = add_tags(std::mem::take(tags), added)?;
    Ok(())
}

pub(super) fn remove_tags(tags: &mut Tags, removed: &[String]) {
    tags.retain(|key, _| !removed.iter().any(|other| same_key(other, key)));
}

pub(crate) fn check_quota(what: &str, wanted: usize, quota: usize) -> Result<()> {
    if wanted > quota {
        let message = format!("Cannot exceed quota for {what}: {quota}");
        return Err(Error::new(Code::LimitExceededException, message));
    }
    Ok(())
}

/// As at AWS, white space does not count toward a policy's size.
pub(crate) fn document_size(document: &str) -> usize {
    document.chars().filter(|symbol| !symbol.is_whitespace()).count()
}

pub(super) fn check_document_size(document: &str, quota: usize) -> Result<()> {
    validate::length("policyDocument", document.len(), 1..=DOCUMENT_BYTES.max(quota * 8))?;
    check_quota("PolicySize", document_size(document), quota)?;
    validate::length("policyDocument", document.len(), 1..=quota * 8)?;
    Ok(())
}

/// Checks the size and syntax of a new policy. Returns the document to save, without any byte order
/// mark.
pub(crate) fn check_document(document: &str, kind: PolicyKind, quota: usize) -> Result<String> {
    check_document_size(document, quota)?;
    match Policy::parse_new(document, kind) {
        Ok(_) => Ok(document.trim_start_matches('\u{feff}').into()),
        Err(error) => Err(Error::new(Code::MalformedPolicyDocument, error.to_string())),
    }
}
