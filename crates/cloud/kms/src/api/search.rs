//! `SearchKeys`, the console's list of keys. It shows and matches only what the caller could read
//! with `ListKeys`, `ListAliases` and `DescribeKey`.

use casemate_aws_wire::{Output, Result, validate};
use serde_json::{Value, json};

use super::metadata;
use crate::model::key::KeyState;
use crate::model::records::KeyCount;
use crate::model::search::{SearchEntry, searchable_text, state_word};
use crate::request::Request;
use crate::state::LoadedKey;
use crate::wire::{Marker, Text, input};

const PAGE_KEYS: usize = 25;
/// The most matches that one call examines. This bounds the work if the caller may not see most of
/// them.
const CANDIDATES_MAX: usize = 8 * PAGE_KEYS;
const WORDS_MAX: usize = 8;

input! {
    struct Search { query: Text<0, 256>, state: Option<KeyState>, marker: Marker }
}

/// Splits a query into lower-case words. An ARN is reduced to the key id or alias name in it.
fn words(query: &str) -> Vec<String> {
    let word = |word: &str| {
        let resource = casemate_aws_wire::Arn::parse(word).map(|arn| arn.resource);
        resource.map_or(word, |it| it.trim_start_matches("key/")).to_lowercase()
    };
    query.split_whitespace().map(word).collect()
}

pub(super) async fn keys(request: &Request<'_>, input: Search) -> Result<Output> {
    request.authorize_operation()?;
    request.kms.search_rate.admit(request.call.caller)?;
    let words = words(&input.query);
    validate::require(
        "query",
        words.len() <= WORDS_MAX,
        format!("have at most {WORDS_MAX} words"),
    )?;

    let database = &request.kms.database;
    let scope = request.scope();
    // Search entries have only the key's own state. `Unavailable` depends on the key's store, so
    // `entry` filters for that state later.
    let stored_state = input.state.filter(|it| *it != KeyState::Unavailable);
    let wanted: Vec<_> = words.iter().cloned().chain(stored_state.map(state_word)).collect();
    let after = input.marker.as_deref().unwrap_or_default();
    let ids = database.search::<SearchEntry>(&scope, after, &wanted, CANDIDATES_MAX + 1).await?;

    let aliases = request.permits_operation("kms:ListAliases");
    let mut keys = Vec::new();
    let mut examined = None;
    let mut more = ids.len() > CANDIDATES_MAX;
    'candidates: for ids in ids[..ids.len().min(CANDIDATES_MAX)].chunks(PAGE_KEYS + 1) {
        let records = Vec::from_iter(ids.iter().map(|id| SearchEntry::key_record(id)));
        for (id, key) in ids.iter().zip(request.kms.keys(&records).await) {
            let entry = match key? {
                Some(key) => entry(request, &key, &input, &words, aliases).await?,
                None => None,
            };
            // Only a visible match may cause a next page. Otherwise the marker would reveal that a
            // hidden key matches.
            if entry.is_some() && keys.len() == PAGE_KEYS {
                more = true;
                break 'candidates;
            }
            if keys.len() < PAGE_KEYS {
                examined = Some(id);
            }
            keys.extend(entry);
        }
    }

    let marker = examined.filter(|_| more);
    let total = database.get::<KeyCount>(&scope).await?.map_or(0, |count| count.keys);
    request.reply(json!({ "Keys": keys, "NextMarker": marker, "TotalKeys": total }))
}

/// Returns the key's row, or `None` unless the parts of the key that the caller may read match the
/// search.
async fn entry(
    request: &Request<'_>,
    key: &LoadedKey,
    input: &Search,
    words: &[String],
    aliases: bool,
) -> Result<Option<Value>> {
    let readable = request.permits("kms:DescribeKey", key).await?;
    let text = searchable_text(key, aliases, readable);
    if !words.iter().all(|word| text.contains(word)) || (input.state.is_some() && !readable) {
        return Ok(None);
    }

    let metadata = if readable { metadata::describe(request.kms, key).await? } else { Value::Null };
    if input.state.is_some_and(|state| metadata["KeyState"] != state.name()) {
        return Ok(None);
    }
    let aliases: Vec<_> = key.aliases.iter().filter(|_| aliases).collect();
    Ok(Some(json!({ "KeyId": key.id, "Aliases": aliases, "KeyMetadata": metadata })))
}
