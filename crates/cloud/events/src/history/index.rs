//! An index in each batch, which lets a search skip the batch without decompressing or even
//! fetching it.
//!
//! A term is the checksum of a searchable value, such as an event's name. The index lists the terms
//! of all events in the batch, and is stored in the extra field of the gzip header (RFC 1952,
//! section 2.3.1.1). Earlier releases ignore that field, and a batch without it is always read.

use std::sync::LazyLock;

use casemate_database::HistoryFilter;
use flate2::Crc;
use memchr::memmem::{self, Finder};

/// The first bytes of an indexed batch: a gzip header whose only optional part is the extra field.
const MARK: &[u8] = &[0x1f, 0x8b, 8, 4];
const FIXED_HEADER_BYTES: usize = 10;
const SUBFIELD: &[u8] = b"Ci";
/// The index ends within this many bytes of a batch's start.
const HEAD_BYTES: u16 = 3900;
const LIST_BYTES_MAX: u16 = HEAD_BYTES - 16;
/// The JSON members whose values are indexed. Searches assume that every stored index covers this
/// list, so adding a member requires a different [`MARK`].
const MEMBERS: [&str; 7] =
    ["eventName", "eventSource", "eventID", "accessKeyId", "userName", "arn", "ARN"];

/// The checksum under which the index lists an event's name, source, id, access key, user or
/// resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term(u32);

impl Term {
    /// Computes the term of `value`. Only the part after the last `/` or `:` counts, so a search
    /// for a resource's id also finds its ARN.
    #[must_use]
    pub fn new(value: &[u8]) -> Self {
        let mut checksum = Crc::new();
        checksum.update(&value[memchr::memrchr2(b'/', b':', value).map_or(0, |at| at + 1)..]);
        Self(checksum.sum())
    }
}

/// Collects the terms of all [`MEMBERS`], at any depth of the JSON. Returns `None` if a value
/// contains an escape sequence, in which case the batch gets no index.
fn terms(events: &[u8]) -> Option<Vec<Term>> {
    static FINDERS: LazyLock<[Finder<'static>; MEMBERS.len()]> =
        LazyLock::new(|| MEMBERS.map(|name| Finder::new(&format!(r#""{name}":""#)).into_owned()));

    let mut terms = Vec::new();
    for finder in &*FINDERS {
        let mut previous = None;
        for start in finder.find_iter(events) {
            let rest = &events[start + finder.needle().len()..];
            let end = memchr::memchr2(b'"', b'\\', rest).filter(|end| rest[*end] == b'"')?;
            let value = &rest[..end];
            if previous.replace(value) != Some(value) {
                terms.push(Term::new(value));
            }
        }
    }

    terms.sort_unstable();
    terms.dedup();
    Some(terms)
}

/// Compresses a batch, and adds an index unless the batch has too many terms.
pub(super) fn compress(events: &[u8]) -> std::io::Result<Vec<u8>> {
    let gzip = crate::gzip::compress(events)?;

    let Some(terms) = terms(events) else { return Ok(gzip) };
    let list = Vec::from_iter(terms.iter().flat_map(|term| term.0.to_le_bytes()));
    let Ok(length @ ..=LIST_BYTES_MAX) = u16::try_from(list.len()) else { return Ok(gzip) };

    let (header, body) = gzip.split_at(FIXED_HEADER_BYTES);
    let (outer, inner) = ((length + 4).to_le_bytes(), length.to_le_bytes());
    Ok([MARK, &header[MARK.len()..], &outer, SUBFIELD, &inner, &list, body].concat())
}

/// Returns a database filter that selects the batches that may contain all `terms`.
pub(super) fn filter(terms: &[Term]) -> HistoryFilter {
    let parts = terms.iter().map(|term| term.0.to_le_bytes()).collect();
    HistoryFilter { notable_only: false, mark: MARK, head_bytes: HEAD_BYTES, parts }
}

/// Whether `batch` may contain all `terms`. This is the same test that the database applies for
/// [`filter`].
pub(super) fn may_have(batch: &[u8], terms: &[Term]) -> bool {
    let head = batch.get(..HEAD_BYTES.into()).unwrap_or(batch);
    !batch.starts_with(MARK)
        || terms.iter().all(|term| memmem::find(head, &term.0.to_le_bytes()).is_some())
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::proptest;
    use serde_json::json;

    use super::{MEMBERS, Term, compress, may_have};

    proptest! {
        #[test]
        fn no_value_and_no_end_of_one_is_hidden(members in vec((0..MEMBERS.len(), r#"[a-zé/:]{0,8}("|\\|\n|"ARN":"|)?[a/]?"#), 1..4)) {
            let events = Vec::from_iter(members.iter().map(|(name, value)| json!({ MEMBERS[*name]: value })));
            let text = serde_json::to_vec(&events).unwrap();
            let batch = compress(&text).unwrap();
            assert_eq!(crate::gzip::decompress(&batch).unwrap(), text);
            for (_, value) in &members {
                for start in value.match_indices(['/', ':']).map(|(at, _)| at + 1).chain([0]) {
                    assert!(may_have(&batch, &[Term::new(&value.as_bytes()[start..])]));
                }
            }
        }
    }

    #[test]
    fn a_batch_with_too_many_terms_is_always_read() {
        for (count, is_read) in [(971, false), (972, true)] {
            let names = Vec::from_iter((0..count).map(|number| format!("key/{number}")));
            let events = Vec::from_iter(names.iter().map(|name| json!({ "ARN": name })));
            let batch = compress(&serde_json::to_vec(&events).unwrap()).unwrap();
            assert!(names.iter().all(|name| may_have(&batch, &[Term::new(name.as_bytes())])));
            assert_eq!(may_have(&batch, &[Term::new(b"absent")]), is_read);
        }
    }
}
