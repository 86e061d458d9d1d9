//! Validation of names, tags and policy documents.

use std::ops::RangeInclusive;

use casemate_aws_wire::{Error, Params, Result, Tags, add_tags, limits, validate};

use crate::policy::{Policy, PolicyKind, same_key};

pub(crate) fn check_name<'a>(
    member: &str,
    name: &'a str,
    length: RangeInclusive<usize>,
) -> Result<&'a str> {
    validate::length(member, name.len(), length)?;
    let valid = name.chars().all(|c| c.is_ascii_alphanumeric() || "_+=,.@-".contains(c));
    validate::require(member, valid, "contain only letters, digits and _+=,.@-")?;
    Ok(name)
}

/// The request's `Tags`, whose keys must differ in more than case.
pub(crate) fn requested_tags(params: &Params) -> Result<Tags> {
    let tags = add_tags(Tags::new(), &params.tags("Tags.member")?)?;
    let repeats = |(at, key): (usize, &String)| tags.keys().take(at).any(|it| same_key(it, key));
    if tags.len() < params.structures("Tags.member").len() || tags.keys().enumerate().any(repeats) {
        let message = "Duplicate tag keys found. Tag keys are case insensitive.";
        return Err(Error::new("InvalidInput", message));
    }
    Ok(tags)
}

pub(crate) fn removed_tag_keys(params: &Params) -> Result<Vec<&str>> {
    let keys = params.strings("TagKeys.member");
    validate::length("tagKeys", keys.len(), 0..=limits::TAGS)?;
    keys.iter()
        .try_for_each(|key| validate::length("tagKeys", key.chars().count(), 1..=128))?;
    Ok(keys)
}

pub(crate) fn check_quota(what: &str, wanted: usize, quota: usize) -> Result<()> {
    if wanted > quota {
        let message = format!("Cannot exceed quota for {what}: {quota}");
        return Err(Error::new("LimitExceededException", message));
    }
    Ok(())
}

/// As at AWS, white space does not count toward a policy's size.
pub(super) fn document_size(document: &str) -> usize {
    document.chars().filter(|symbol| !symbol.is_whitespace()).count()
}

pub(crate) fn check_document(document: &str, kind: PolicyKind, quota: usize) -> Result<String> {
    check_quota("PolicySize", document_size(document), quota)?;
    validate::length("policyDocument", document.len(), 1..=quota * 8)?;
    match Policy::parse(document, kind) {
        Ok(_) => Ok(document.trim_start_matches('\u{feff}').into()),
        Err(error) => Err(Error::new("MalformedPolicyDocument", error.to_string())),
    }
}
