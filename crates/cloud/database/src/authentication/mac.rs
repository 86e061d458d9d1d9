//! Computes a record's MAC, and embeds it in the stored body. This module does no I/O.
//!
//! The MAC is HMAC-SHA-256, truncated to 128 bits, over the table, the id, the scope and the
//! record's JSON, each preceded by its length in 8 big-endian bytes. It is stored inside the JSON,
//! so that it travels in every dump and backup, and earlier releases still read the record.

use std::borrow::Cow;

use casemate_crypto::{Hash, Secret, constant_time_eq, hmac};

/// The MAC's digits are in upper case. Search words never are, so a search cannot match a MAC.
const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
const MAC_DIGITS: usize = 32;

/// How the MAC is embedded in one kind of JSON value: an object or a string.
struct Form {
    /// The value's last character. It is replaced by `before`, the MAC and `after`.
    end: &'static str,
    before: &'static str,
    after: &'static str,
}

const FORMS: [Form; 2] = [
    Form { end: "}", before: ",\"MAC\":\"", after: "\"}" },
    Form { end: "\"", before: " MAC:", after: "\"" },
];

/// The keys of the records' MACs. They are never in the database.
pub struct RecordKeys {
    /// The key under which records are written.
    pub current: Secret,
    /// Further keys under which a record's MAC is valid, during a rotation.
    pub accepted: Vec<Secret>,
    /// Whether records are verified. Front ends of release 0.4.0 and earlier write no MAC.
    pub required: bool,
}

/// The row in which a record is stored. The MAC covers it, so that a record cannot be moved.
#[derive(Clone, Copy)]
pub(crate) struct Place<'a> {
    pub(crate) table: &'a str,
    pub(crate) id: &'a str,
    pub(crate) scope: &'a str,
}

/// The result of checking a stored body's MAC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Current,
    Accepted,
    NoMac,
    WrongMac,
}

fn compute(key: &Secret, place: Place<'_>, content: &str) -> [u8; MAC_DIGITS] {
    let mut signer = hmac::Signer::new(Hash::Sha256, key.expose());
    for part in [place.table, place.id, place.scope, content] {
        signer.update(&(part.len() as u64).to_be_bytes());
        signer.update(part.as_bytes());
    }

    let mac = signer.finish();
    let mut digits = [0; MAC_DIGITS];
    let nibbles = mac.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.iter_mut().zip(nibbles).for_each(|(digit, it)| *digit = DIGITS[usize::from(it)]);
    digits
}

/// Splits a stored body into the record's JSON and the MAC, if there is one.
pub(crate) fn split(body: &str) -> (Cow<'_, str>, Option<&str>) {
    let found = FORMS.iter().find_map(|form| {
        let rest = body.strip_suffix(form.after)?;
        let (rest, mac) = rest.split_at_checked(rest.len().checked_sub(MAC_DIGITS)?)?;
        Some(([rest.strip_suffix(form.before)?, form.end].concat().into(), Some(mac)))
    });
    found.unwrap_or_else(|| (body.into(), None))
}

impl RecordKeys {
    /// Returns the body to store: `content` with its MAC. Returns `None` unless `content` is a JSON
    /// string, or an object with at least one member.
    pub(crate) fn attach(&self, place: Place<'_>, content: &str) -> Option<String> {
        let form = FORMS.iter().find(|form| content.ends_with(form.end) && content != "{}")?;
        let mac = compute(&self.current, place, content);
        let mac = std::str::from_utf8(&mac).ok()?;
        Some([content.strip_suffix(form.end)?, form.before, mac, form.after].concat())
    }

    /// Checks the content and the MAC that [`split`] returned against the keys.
    pub(crate) fn verdict(&self, place: Place<'_>, content: &str, mac: Option<&str>) -> Verdict {
        let Some(mac) = mac else { return Verdict::NoMac };
        let fits = |key| constant_time_eq(&compute(key, place, content), mac.as_bytes());
        if fits(&self.current) {
            Verdict::Current
        } else if self.accepted.iter().any(fits) {
            Verdict::Accepted
        } else {
            Verdict::WrongMac
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: Place<'_> = Place { table: "keys", id: "a", scope: "b" };

    fn keys(current: u8, accepted: &[u8]) -> RecordKeys {
        let key = |byte: &u8| Secret::from_slice(&[*byte; 32]);
        let accepted = accepted.iter().map(key).collect();
        RecordKeys { current: key(&current), accepted, required: true }
    }

    fn verdict(keys: &RecordKeys, place: Place<'_>, body: &str) -> Verdict {
        let (content, mac) = split(body);
        keys.verdict(place, &content, mac)
    }

    /// The MAC was computed with Python's `hmac`.
    #[test]
    fn the_stored_form_is_stable() {
        let body = keys(1, &[]).attach(PLACE, r#"{"on":true}"#).unwrap();
        assert_eq!(body, r#"{"on":true,"MAC":"6BA508CB9EB898E94FFE6F14AC9524DF"}"#);
    }

    #[test]
    fn a_body_stays_json_and_gives_its_content_back() {
        for content in [r#"{"a":{"b":"é"}}"#, r#""""#, r#""text \\""#] {
            let body = keys(1, &[]).attach(PLACE, content).unwrap();
            serde_json::from_str::<serde_json::Value>(&body).unwrap();
            assert_eq!(split(&body).0, content);
            assert_eq!(verdict(&keys(1, &[]), PLACE, &body), Verdict::Current);
            assert_eq!(verdict(&keys(2, &[3, 1]), PLACE, &body), Verdict::Accepted);
            assert_eq!(verdict(&keys(2, &[3]), PLACE, &body), Verdict::WrongMac);
            assert_eq!(verdict(&keys(1, &[]), PLACE, content), Verdict::NoMac);
        }
        for content in ["{}", "1", "[1]", ""] {
            assert_eq!(keys(1, &[]).attach(PLACE, content), None);
        }
    }

    #[test]
    fn no_edit_truncation_or_move_is_authentic() {
        let keys = keys(1, &[]);
        let body = keys.attach(PLACE, r#"{"on":true}"#).unwrap();
        for at in 0..body.len() {
            let (head, tail) = (&body[..at], &body[at + 1..]);
            for edited in [head.into(), format!("{head}{tail}"), format!("{head}é{tail}")] {
                assert_ne!(verdict(&keys, PLACE, &edited), Verdict::Current, "{edited}");
            }
        }
        for place in [
            Place { table: "users", ..PLACE },
            Place { id: "c", ..PLACE },
            Place { scope: "c", ..PLACE },
            Place { id: "ab", scope: "", ..PLACE },
        ] {
            assert_eq!(verdict(&keys, place, &body), Verdict::WrongMac);
        }
    }
}
