//! The content of the `files` stream, which backs up the credentials and certificates.

use std::collections::BTreeMap;

use zeroize::Zeroizing;

use crate::{Error, Result};

/// Ends the stream's cursor if the writer's host keeps the credentials sealed. The cursor is in the
/// header, so a machine without the recovery key can read it. Earlier releases only compare cursors.
pub(crate) const SEALED_SUFFIX: &str = "+sealed";

/// An installation's credentials and certificates, by name.
#[derive(Default)]
pub struct Files(pub BTreeMap<String, Zeroizing<Vec<u8>>>);

impl Files {
    /// Encodes each file as one line: its name, a space, and its content in hexadecimal.
    pub(crate) fn encode(&self) -> Zeroizing<Vec<u8>> {
        let size = self.0.iter().map(|(name, content)| name.len() + 2 * content.len() + 2).sum();
        let mut text = Zeroizing::new(Vec::with_capacity(size));
        for (name, content) in &self.0 {
            let content = Zeroizing::new(hex::encode(content.as_slice()));
            text.extend([name, " ", &content, "\n"].into_iter().flat_map(str::bytes));
        }
        text
    }

    pub(crate) fn decode(text: &[u8]) -> Result<Self> {
        let file = |line: &str| {
            let (name, content) = line.split_once(' ')?;
            Some((name.to_owned(), Zeroizing::new(hex::decode(content).ok()?)))
        };
        let files = str::from_utf8(text).ok().and_then(|text| text.lines().map(file).collect());
        files.map(Self).ok_or_else(|| Error::other("the backup of the files is malformed"))
    }
}
