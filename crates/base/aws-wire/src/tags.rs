//! Resource tags.

use std::collections::BTreeMap;

use crate::{Code, Error, Result, limits, validate};

/// Tag values by key.
pub type Tags = BTreeMap<String, String>;

/// Whether `text` has only the characters that a tag's key or value may have.
#[must_use]
pub fn is_tag_text(text: &str) -> bool {
    text.chars().all(|c| {
        c.is_alphanumeric() || (c.is_whitespace() && !c.is_control()) || "_.:/=+-@".contains(c)
    })
}

/// Validates `added` and returns `existing` with them added or replaced.
pub fn add_tags(mut existing: Tags, added: &Tags) -> Result<Tags> {
    for (key, value) in added {
        validate::length("tag.key", key.chars().count(), 1..=128)?;
        validate::length("tag.value", value.chars().count(), 0..=256)?;
        let valid = is_tag_text(key) && is_tag_text(value);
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
