//! The passphrase of the HSM's secrets, and those that it replaces.
//!
//! A provider that changes a passphrase sends a list in its place: [`LIST_HEADER`], the new passphrase and the earlier
//! ones, each on a line. Any other text is one passphrase, byte for byte.

use casemate_crypto::Secret;

const LIST_HEADER: &[u8] = b"casemate/passphrases/v1\n";
/// Each attempt costs a key derivation.
const EARLIER_MAX: usize = 16;

pub(crate) struct Passphrases {
    /// Seals every file that is written.
    pub(crate) current: Secret,
    /// A file that one of these opens is sealed again.
    pub(crate) earlier: Vec<Secret>,
}

impl Passphrases {
    pub(crate) fn parse(text: &[u8]) -> Self {
        let list = text.strip_prefix(LIST_HEADER).unwrap_or_default();
        let mut lines = list.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let current = Secret::from_slice(lines.next().unwrap_or(text));
        Self { current, earlier: lines.take(EARLIER_MAX).map(Secret::from_slice).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_text_with_the_header_is_a_list() {
        let parse = |text: &[u8]| {
            let Passphrases { current, earlier } = Passphrases::parse(text);
            Vec::from_iter([current].iter().chain(&earlier).map(|it| it.expose().to_vec()))
        };
        assert_eq!(parse(b"two\nlines"), [b"two\nlines"]);
        assert_eq!(parse(b"casemate/passphrases/v1\nnew\nold"), [b"new", b"old"]);
        assert_eq!(parse(LIST_HEADER), [LIST_HEADER]);
        assert_eq!(parse(&[LIST_HEADER, &b"a\n".repeat(100)].concat()).len(), EARLIER_MAX + 1);
    }
}
