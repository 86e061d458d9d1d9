//! Finds the keys that name the file or the address about which an error complains.

use std::collections::BTreeSet;

use toml::de::{DeTable, DeValue};

use crate::fault::Place;
use crate::hints::hint;

/// Adds to `message` the keys of the configuration `text` whose values it reports as unusable.
/// Files are opened long after they were configured, by code that knows only their paths.
#[must_use]
pub fn with_keys(message: &str, text: &str) -> String {
    let mut keys = BTreeSet::new();
    if let Some(document) = hint(message).and_then(|_| DeTable::parse(text).ok()) {
        collect(&DeValue::Table(document.into_inner()), "", message, &mut keys);
    }
    if keys.is_empty() {
        return message.to_owned();
    }
    format!("{message}; see `{}` in the configuration", Vec::from_iter(keys).join("` and `"))
}

fn collect(value: &DeValue<'_>, key: &str, message: &str, keys: &mut BTreeSet<String>) {
    match value {
        DeValue::Table(table) => {
            let place = Place { key: key.to_owned(), ..Place::default() };
            for (name, value) in table {
                collect(value.get_ref(), &place.key_of(name.get_ref()), message, keys);
            }
        }
        DeValue::Array(entries) => {
            entries.iter().for_each(|entry| collect(entry.get_ref(), key, message, keys));
        }
        DeValue::String(value)
            if is_subject(message, value) && !message.contains(&format!("`{key}`")) =>
        {
            keys.insert(key.replace(char::is_control, " "));
        }
        _ => {}
    }
}

/// Whether `message` says something about `value`. A relative path has gained a directory by then.
fn is_subject(message: &str, value: &str) -> bool {
    let value = value.trim_start_matches("./");
    let is_whole = |(at, _)| {
        let (before, after) = (&message[..at], &message[at + value.len()..]);
        (before.is_empty() || before.ends_with([' ', '/']))
            && (after.starts_with(": ") || after.starts_with(" cannot "))
    };
    !value.is_empty() && message.match_indices(value).any(is_whole)
}
