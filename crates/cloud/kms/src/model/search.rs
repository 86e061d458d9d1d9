//! The searchable text of each key, in a table small enough to scan.

use serde::{Deserialize, Serialize};

use super::key::{Key, KeyState};
use super::{path, record};

/// How many characters at the start of a key's description are searchable.
const DESCRIPTION_CHARACTERS: usize = 256;

/// One key's row in the search table. Ids sort the newest key first. The record's body holds only
/// the text.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct SearchEntry {
    #[serde(skip)]
    id: String,
    #[serde(skip)]
    scope: String,
    text: String,
}
record!(SearchEntry, "kms_search", |it| id: it.id.clone(), scope: it.scope.clone());

impl SearchEntry {
    pub(crate) fn of(key: &Key) -> Self {
        let text = searchable_text(key, true, true);
        Self {
            id: format!("{:019}/{}/{}", i64::MAX - key.created.0, key.region, key.id),
            scope: path(&key.account, &key.region),
            text: format!("{}{text}", state_word(key.state())),
        }
    }

    /// The special entry that records that every key has an entry in the table.
    pub(crate) fn complete() -> Self {
        Self { id: "complete".into(), scope: String::new(), text: String::new() }
    }

    /// The id of the key's record, from the id of its entry.
    pub(crate) fn key_record(id: &str) -> &str {
        id.split_once('/').map_or(id, |(_, key)| key)
    }
}

/// The word that stands for a key's state in an entry. It is in upper case, so it cannot match
/// other text, which is all in lower case.
pub(crate) fn state_word(state: KeyState) -> String {
    format!("IS{} ", state.name().to_uppercase())
}

/// Joins the key's id, and optionally its aliases and description, in lower case. The flags let a
/// search leave out what the caller may not read.
pub(crate) fn searchable_text(key: &Key, aliases: bool, description: bool) -> String {
    let mut text = key.id.clone();
    for alias in key.aliases.iter().filter(|_| aliases) {
        text.extend([" ", alias]);
    }
    if description {
        text.push(' ');
        text.extend(key.description.chars().take(DESCRIPTION_CHARACTERS));
    }
    text.to_lowercase()
}
