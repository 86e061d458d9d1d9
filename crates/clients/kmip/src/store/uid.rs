//! Unique Identifiers, and the labels under which the cluster holds an object.

use casemate_crypto::random;

const LABEL_PREFIX: &str = "kmip/";
const PUBLIC_SUFFIX: &str = "-public";

/// A random UUID. The public half of a generated pair has that of the private half, and a suffix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Uid(String);

impl Uid {
    pub(crate) fn random() -> Self {
        let mut bytes = [0; 16];
        random::fill(&mut bytes);
        // RFC 9562: version 4, variant 2.
        bytes[6] = 0x40 | (bytes[6] & 0x0f);
        bytes[8] = 0x80 | (bytes[8] & 0x3f);
        let groups = [0..4, 4..6, 6..8, 8..10, 10..16];
        Self(groups.map(|group| hex::encode(&bytes[group])).join("-"))
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let uuid = text.strip_suffix(PUBLIC_SUFFIX).unwrap_or(text);
        let valid = uuid.len() == 36 && uuid.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-');
        valid.then(|| Self(text.to_owned()))
    }

    pub(crate) fn from_label(label: &str) -> Option<Self> {
        Self::parse(label.strip_prefix(LABEL_PREFIX)?)
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// The Short Unique Identifier: the UUID's bytes, and one more for a public half.
    pub(crate) fn short(&self) -> Vec<u8> {
        hex::decode(self.0.replace(PUBLIC_SUFFIX, "00").replace('-', "")).unwrap_or_default()
    }

    pub(crate) fn label(&self) -> String {
        format!("{LABEL_PREFIX}{}", self.0)
    }

    pub(crate) fn public_half(&self) -> Self {
        Self(format!("{}{PUBLIC_SUFFIX}", self.0))
    }

    /// `None` unless this is the public half of a generated pair.
    pub(crate) fn private_half(&self) -> Option<Self> {
        self.0.strip_suffix(PUBLIC_SUFFIX).map(|uuid| Self(uuid.to_owned()))
    }

    /// Whether this is `other`, or the other half of its pair.
    pub(crate) fn belongs_to(&self, other: &Self) -> bool {
        self.0.trim_end_matches(PUBLIC_SUFFIX) == other.0.trim_end_matches(PUBLIC_SUFFIX)
    }
}
