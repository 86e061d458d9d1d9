//! Finds members in an event's JSON as text, without parsing it.
//!
//! A page of the console can search tens of thousands of events several times each. For texts this
//! short, `str::split_once` spends as long on preparing a search as on running it, so these
//! functions use `memchr`'s vector search instead.

use memchr::memmem;

/// Returns what follows the first occurrence of `marker` in `text`.
#[must_use]
pub fn after_first<'a>(text: &'a str, marker: &str) -> Option<&'a str> {
    let start = memmem::find(text.as_bytes(), marker.as_bytes())?;
    text.get(start + marker.len()..)
}

/// Returns the part of an event's JSON before `requestParameters`.
///
/// No member name in this part comes from the caller, and quotes inside JSON strings are escaped.
/// So a text search for `"name":"value"` in the head finds only real members, without parsing.
#[must_use]
pub fn head(event: &str) -> &str {
    let end = memmem::find(event.as_bytes(), br#""requestParameters":"#);
    end.and_then(|end| event.get(..end)).unwrap_or(event)
}

/// Returns the part of an event's JSON from the first element of its `resources` on.
pub(super) fn resources(event: &str) -> Option<&str> {
    const MARKER: &[u8] = br#""resources":["#;

    // A request's parameters can also have a member of that name. The event's own list comes later.
    let start = memmem::find_iter(event.as_bytes(), MARKER).last()?;
    event.get(start + MARKER.len()..)
}
