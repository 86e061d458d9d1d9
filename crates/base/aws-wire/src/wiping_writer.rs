//! A buffer for responses that may hold a plaintext.

use std::io;

use zeroize::Zeroizing;

/// Grows by wiping its old memory, which a vector would free as it is.
pub(crate) struct WipingWriter(pub(crate) Zeroizing<Vec<u8>>);

impl io::Write for WipingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let needed = self.0.len() + bytes.len();
        if needed > self.0.capacity() {
            let mut larger = Zeroizing::new(Vec::with_capacity(needed * 2));
            larger.extend_from_slice(&self.0);
            self.0 = larger;
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn growing_keeps_what_was_written() {
        let (mut writer, bytes) = (WipingWriter(Zeroizing::default()), Vec::from_iter(0..=255));
        bytes.chunks(7).for_each(|chunk| writer.write_all(chunk).unwrap());
        assert_eq!(*writer.0, bytes);
    }
}
