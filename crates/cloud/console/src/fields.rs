//! The fields of a form or a query.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use casemate_aws_wire::limits::QUERY_PARAMETERS;
use casemate_aws_wire::{Blob, Error, Result};
use casemate_crypto::digest::sha256;
use zeroize::Zeroizing;

/// Name-value pairs in the order in which they were sent. The values are zeroized on drop, because
/// some forms carry a secret.
#[derive(Default)]
pub(crate) struct Fields(Vec<(String, Zeroizing<String>)>);

impl Fields {
    pub(crate) fn parse(encoded: &[u8]) -> Result<Self> {
        let pairs = form_urlencoded::parse(encoded).take(QUERY_PARAMETERS + 1);
        let fields = pairs.map(|(name, value)| (name.into(), Zeroizing::new(value.into())));
        let fields: Vec<_> = fields.collect();
        if fields.len() > QUERY_PARAMETERS {
            return Err(Error::validation(format!(
                "A form has at most {QUERY_PARAMETERS} fields."
            )));
        }
        Ok(Self(fields))
    }

    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The value exactly as it was sent.
    pub(crate) fn verbatim(&self, name: &str) -> Option<&str> {
        self.pairs().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// The value without surrounding white space; empty if the field is missing.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.verbatim(name).unwrap_or_default().trim()
    }

    pub(crate) fn optional(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    /// Returns the content of a text area, with the CRLF line ends that browsers send turned into
    /// LF.
    pub(crate) fn lines(&self, name: &str) -> String {
        self.text(name).replace("\r\n", "\n")
    }

    /// Returns every value of a repeated field, such as the checked boxes of a group.
    pub(crate) fn all(&self, name: &str) -> Vec<&str> {
        self.pairs().filter(|(known, _)| *known == name).map(|(_, value)| value).collect()
    }

    /// Decodes a Base64 field, ignoring white space. `label` names the field in the error.
    pub(crate) fn binary(&self, name: &str, label: &str) -> Result<Blob> {
        let bytes = BASE64_STANDARD.decode(String::from_iter(self.text(name).split_whitespace()));
        let bytes = bytes.ok().filter(|it| !it.is_empty());
        bytes
            .map(Blob::from)
            .ok_or_else(|| Error::validation(format!("Enter the {label} in Base64.")))
    }

    /// Parses the `context` field, which has one `name=value` pair per line. Returns `None` if the
    /// field is blank.
    pub(crate) fn encryption_context(&self) -> Result<Option<BTreeMap<&str, &str>>> {
        let (mut pairs, lines) = (BTreeMap::new(), self.text("context").lines());
        for (number, line) in (1..).zip(lines).filter(|(_, line)| !line.trim().is_empty()) {
            let invalid =
                |why| Error::validation(format!("Line {number} of the encryption context {why}."));
            let (name, value) = line.split_once('=').ok_or_else(|| invalid("is not name=value"))?;
            if pairs.insert(name.trim(), value.trim()).is_some() {
                return Err(invalid("repeats a name"));
            }
        }

        Ok(Some(pairs).filter(|it| !it.is_empty()))
    }

    /// A hash of all names and values.
    pub(crate) fn digest(&self) -> String {
        let parts = self.pairs().flat_map(|(name, value)| [name, "\0", value, "\0"]);
        hex::encode(&sha256(&Vec::from_iter(parts.map(str::as_bytes)))[..16])
    }

    pub(crate) fn days(&self) -> Result<u32> {
        let days = self.text("days").parse().ok();
        days.ok_or_else(|| Error::validation("Enter the number of days as a whole number."))
    }
}

pub(crate) fn encode<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}
