//! `SearchKeys`, the console's list of keys. It shows and matches only what the caller could read
//! with `ListKeys`, `ListAliases` and `DescribeKey`.

use std::slice;

use casemate_aws_wire::{Output, Result, validate};
use casemate_database::Record as _;
use serde_json::{Value, json};

use super::metadata;
use crate::model::deadline::{Deadline, Hint as _, Loss};
use crate::model::key::{Key, KeyState};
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
    struct Search {
        query: Text<0, 256>,
        state: Option<KeyState>,
        custom_key_store_id: Option<Text<1, 64>>,
        material_expires: Option<bool>,
        marker: Marker,
    }
}

/// Splits a query into lower-case words. An ARN is reduced to the key id or alias name in it.
fn words(query: &str) -> Vec<String> {
    let word = |word: &str| {
        let resource = casemate_aws_wire::Arn::parse(word).map(|arn| arn.resource);
        resource.map_or(word, |it| it.trim_start_matches("key/")).to_lowercase()
    };
    query.split_whitespace().map(word).collect()
}

/// A key that may match.
struct Candidate {
    /// The key's place in the list.
    marker: String,
    /// The id of the key's record.
    record: String,
}

/// Finds the next candidates, in the table that narrows the search most. Search entries have
/// neither a key's store nor its expiry.
async fn candidates(
    request: &Request<'_>,
    input: &Search,
    words: &[String],
) -> Result<Vec<Candidate>> {
    let database = &request.kms.database;
    let scope = request.scope();
    let after = input.marker.as_deref().unwrap_or_default();
    let limit = CANDIDATES_MAX + 1;

    if input.material_expires == Some(true) {
        let mut deadlines =
            database.page::<Deadline>(&scope, after.max(Loss::Expiry.name()), limit).await?;
        deadlines.retain(|it| it.loss == Loss::Expiry);
        let candidate = |it: &Deadline| Candidate { marker: it.id(), record: it.key().clone() };
        return Ok(deadlines.iter().map(candidate).collect());
    }

    if let Some(store) = &input.custom_key_store_id {
        let ids = database.search::<Key>(&scope, after, slice::from_ref(&store.0), limit).await?;
        return Ok(ids
            .into_iter()
            .map(|id| Candidate { marker: id.clone(), record: id })
            .collect());
    }

    // Search entries have only the key's own state. `Unavailable` depends on the key's store, so
    // `entry` filters for that state later.
    let stored_state = input.state.filter(|it| *it != KeyState::Unavailable);
    let wanted: Vec<_> = words.iter().cloned().chain(stored_state.map(state_word)).collect();
    let ids = database.search::<SearchEntry>(&scope, after, &wanted, limit).await?;
    let candidate =
        |id: String| Candidate { record: SearchEntry::key_record(&id).into(), marker: id };
    Ok(ids.into_iter().map(candidate).collect())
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

    let found = candidates(request, &input, &words).await?;
    let aliases = request.permits_operation("kms:ListAliases");
    let mut keys = Vec::new();
    let mut examined = None;
    let mut more = found.len() > CANDIDATES_MAX;
    'candidates: for chunk in found[..found.len().min(CANDIDATES_MAX)].chunks(PAGE_KEYS + 1) {
        let records = Vec::from_iter(chunk.iter().map(|it| it.record.as_str()));
        for (candidate, key) in chunk.iter().zip(request.kms.keys(&records).await) {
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
                examined = Some(&candidate.marker);
            }
            keys.extend(entry);
        }
    }

    let marker = examined.filter(|_| more);
    let count = request.kms.database.get::<KeyCount>(&request.scope()).await?;
    let total = count.map_or(0, |count| count.keys);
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
    let store = input.custom_key_store_id.as_deref();
    let must_expire = input.material_expires == Some(true);
    let needs_metadata = input.state.is_some() || store.is_some() || must_expire;
    let matches = words.iter().all(|word| text.contains(word))
        && store.is_none_or(|id| key.store.as_deref() == Some(id))
        && (!must_expire || Deadline::of(key).is_some_and(|it| it.loss == Loss::Expiry));
    if !matches || (needs_metadata && !readable) {
        return Ok(None);
    }

    let metadata = if readable { metadata::describe(request.kms, key).await? } else { Value::Null };
    if input.state.is_some_and(|state| metadata["KeyState"] != state.name()) {
        return Ok(None);
    }
    let aliases: Vec<_> = key.aliases.iter().filter(|_| aliases).collect();
    Ok(Some(json!({ "KeyId": key.id, "Aliases": aliases, "KeyMetadata": metadata })))
}
