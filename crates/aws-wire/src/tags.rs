//! Resource tags.

use std::collections::BTreeMap;

use crate::{Code, Error, Result, limits, validate};

/// Tag values by key.
pub type Tags = BTreeMap<String, String>;

/// Validates `added` and returns `existing` with them added or replaced.
pub fn add_tags(mut existing: Tags, added: &Tags) -> Result<Tags> {
    let allowed = |c: char| {
        c.is_alphanumeric() || (c.is_whitespace() && !c.is_control()) || "_.:/=+-@".contains(c)
    };
    for (key, value) in added {
        validate::length("tag.key", key.chars().count(), 1..=128)?;
        validate::length("tag.value", value.chars().count(), 0..=256)?;
        let valid = key.chars().chain(value.chars()).all(allowed);
        validate::require("tag", valid, "contain only letters, digits, spaces and _.:/=+-@")?;
        if key.to_ascii_lowercase().starts_with("aws:") {
            return Err(Error::new(Code::TagException, "Tags beginning with aws: are reserved"));
        }
        existing.insert(key.clone(), value.clone());
    }
    if existing.len() > limits::TAGS {
        let message = format!("Too many tags: a resource has at most {}.", limits::TAGS);
        return Err(Error::new(Code::LimitExceededException, message));
    }
    Ok(existing)
}
