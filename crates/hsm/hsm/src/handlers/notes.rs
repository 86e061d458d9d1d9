//! Authenticates small records that the daemon stores outside the module. They are not secret, but must be unforgeable.

use casemate_crypto::{Hash, constant_time_eq, hmac};
use casemate_protocol::canonical::Writer;

use crate::runtime::reader::Reader;

const MAC_BYTES: usize = 32;

impl Reader {
    fn mac_of_note(&self, content: &[u8]) -> [u8; MAC_BYTES] {
        let message = Writer::new("casemate/note/v1").bytes(content).finish();
        let tag = hmac::sign(Hash::Sha256, self.keyring().index_key().expose(), &[&message]);
        let mut mac = [0; MAC_BYTES];
        mac.iter_mut().zip(tag.as_ref()).for_each(|(to, from)| *to = *from);
        mac
    }

    /// Returns `content` with a MAC appended, for storing on disk.
    #[must_use]
    pub fn note(&self, content: &[u8]) -> Vec<u8> {
        [content, &self.mac_of_note(content)].concat()
    }

    /// Verifies a note. Returns `None` if it was modified, or written by another cluster or incarnation.
    #[must_use]
    pub fn read_note<'a>(&self, note: &'a [u8]) -> Option<&'a [u8]> {
        let (content, mac) = note.split_last_chunk::<MAC_BYTES>()?;
        constant_time_eq(&self.mac_of_note(content), mac).then_some(content)
    }
}
