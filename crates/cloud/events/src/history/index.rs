//! Lets a search skip a batch without decompressing it, or even fetching it.
//!
//! The extra field of a batch's gzip header (RFC 1952, section 2.3.1.1) lists a checksum of each
//! term in its events. Earlier releases ignore the field, and a batch without it is always read.

use std::sync::LazyLock;

use casemate_database::HistoryFilter;
use flate2::Crc;
use memchr::memmem::{self, Finder};

/// The start of a gzip file that has an extra field and no other optional one.
const MARK: &[u8] = &[0x1f, 0x8b, 8, 4];
const FIXED_HEADER_BYTES: usize = 10;
const SUBFIELD: &[u8] = b"Ci";
/// The index ends within this many bytes of a batch's start.
const HEAD_BYTES: u16 = 3900;
const LIST_BYTES_MAX: u16 = HEAD_BYTES - 16;
/// Stored batches rely on this list, so a further member needs another [`MARK`].
const MEMBERS: [&str; 7] =
    ["eventName", "eventSource", "eventID", "accessKeyId", "userName", "arn", "ARN"];

/// Stands for an event's name, source, id, access key, user or resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term(u32);

impl Term {
    /// Only what follows the last `/` or `:` counts, so an ARN and its end have the same term.
    #[must_use]
    pub fn new(value: &[u8]) -> Self {
        let mut checksum = Crc::new();
        checksum.update(&value[memchr::memrchr2(b'/', b':', value).map_or(0, |at| at + 1)..]);
        Self(checksum.sum())
    }
}

/// The terms of [`MEMBERS`] at any depth, unless a value has an escape.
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

/// Compresses a batch, with an index if one fits.
pub(super) fn compress(events: &[u8]) -> std::io::Result<Vec<u8>> {
    let gzip = crate::gzip::compress(events)?;
    let Some(terms) = terms(events) else { return Ok(gzip) };
    let list = Vec::from_iter(terms.iter().flat_map(|term| term.0.to_le_bytes()));
    let Ok(length @ ..=LIST_BYTES_MAX) = u16::try_from(list.len()) else { return Ok(gzip) };
    let (header, body) = gzip.split_at(FIXED_HEADER_BYTES);
    let (outer, inner) = ((length + 4).to_le_bytes(), length.to_le_bytes());
    Ok([MARK, &header[MARK.len()..], &outer, SUBFIELD, &inner, &list, body].concat())
}

/// Selects the batches that may have all `terms`.
pub(super) fn filter(terms: &[Term]) -> HistoryFilter {
    let parts = terms.iter().map(|term| term.0.to_le_bytes()).collect();
    HistoryFilter { notable_only: false, mark: MARK, head_bytes: HEAD_BYTES, parts }
}

/// What the database decides for [`filter`].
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
