//! Bytes that may be secret.

use std::fmt;
use std::ops::Deref;

use bytes::Bytes;
use casemate_client::wiped;
use casemate_crypto::Wiped;

/// Immutable bytes that are wiped when the last clone is dropped. `Debug` shows only the length.
#[derive(Clone, Default)]
pub struct Buffer(pub(crate) Bytes);

impl Buffer {
    pub(crate) fn take(bytes: &mut Wiped) -> Self {
        Self(wiped(std::mem::take(bytes)))
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl From<Vec<u8>> for Buffer {
    fn from(bytes: Vec<u8>) -> Self {
        Self(wiped(bytes))
    }
}

impl<T: AsRef<[u8]> + ?Sized> From<&T> for Buffer {
    fn from(bytes: &T) -> Self {
        bytes.as_ref().to_vec().into()
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Buffer({} bytes)", self.len())
    }
}

/// Appends without `realloc`, which would free the old contents unwiped.
pub(crate) fn append(bytes: &mut Wiped, data: &[u8]) {
    let needed = bytes.len() + data.len();
    if needed > bytes.capacity() {
        let mut larger = Vec::with_capacity(needed.max(bytes.capacity() * 2));
        larger.extend_from_slice(bytes);
        *bytes = larger.into();
    }
    bytes.extend_from_slice(data);
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    fn grown_and_dropped_buffers_are_wiped() {
        let memory = File::open("/proc/self/mem").unwrap();
        let mut secret = Wiped::from(vec![0x5a; 4_096]);
        let before_growth = secret.as_ptr() as u64;
        append(&mut secret, &[0x5a; 4_096]);
        let buffer = Buffer::take(&mut secret);
        assert_eq!(buffer[..], [0x5a; 8_192]);
        let after_growth = buffer.as_ptr() as u64;
        drop((buffer.clone(), buffer));
        for address in [before_growth, after_growth] {
            // The allocator overwrites the first bytes, or unmaps the memory.
            let mut left = [0; 64];
            let read = memory.read_exact_at(&mut left, address + 2_048);
            assert!(read.is_err() || !left.contains(&0x5a), "{left:?}");
        }
    }
}
