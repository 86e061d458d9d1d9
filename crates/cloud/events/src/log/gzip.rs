//! Compression of stored events.

use std::io::{self, Read as _};
use std::sync::{LazyLock, Mutex};

use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use flate2::{Compress, Compression, FlushCompress, Status};

use super::lock;

/// Events repeat so much that higher levels save little.
const LEVEL: Compression = Compression::new(3);
const WINDOW_BITS: u8 = 15;

pub(super) fn encoder() -> GzEncoder<Vec<u8>> {
    GzEncoder::new(Vec::new(), LEVEL)
}

/// Compresses `bytes` into a complete gzip file.
pub fn compress(bytes: &[u8]) -> io::Result<Vec<u8>> {
    // The compressor is reused, because allocating its state costs more than compressing a small
    // batch.
    static COMPRESSOR: LazyLock<Mutex<Compress>> =
        LazyLock::new(|| Mutex::new(Compress::new_gzip(LEVEL, WINDOW_BITS)));
    let mut compressor = lock(&COMPRESSOR);
    compressor.reset();

    let mut gzip = Vec::new();
    loop {
        let read = usize::try_from(compressor.total_in()).map_err(io::Error::other)?;
        gzip.reserve(1024 + bytes.len() / 16);
        let status = compressor.compress_vec(&bytes[read..], &mut gzip, FlushCompress::Finish)?;
        if status == Status::StreamEnd {
            return Ok(gzip);
        }
    }
}

pub(crate) fn decompress(gzip: &[u8]) -> io::Result<Vec<u8>> {
    let mut decompressor = Decompressor::default();
    decompressor.decompress(gzip)?;
    Ok(decompressor.bytes)
}

/// Decompresses one file after another into the same buffer. The front end returns a large buffer
/// to the system when it is freed, so a new one for each batch would cost more in page faults than
/// the decompression itself.
#[derive(Default)]
pub(crate) struct Decompressor {
    bytes: Vec<u8>,
}

impl Decompressor {
    pub(crate) fn decompress(&mut self, gzip: &[u8]) -> io::Result<&[u8]> {
        self.bytes.clear();
        GzDecoder::new(gzip).read_to_end(&mut self.bytes)?;
        Ok(&self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use casemate_crypto::digest::sha256;

    use super::*;

    #[test]
    fn each_result_is_a_whole_file_even_if_the_input_does_not_shrink() {
        let noise: Vec<_> = (0..10_000_u32).flat_map(|it| sha256(&[&it.to_le_bytes()])).collect();
        let mut decompressor = Decompressor::default();
        for bytes in [&noise[..], b"", &[b'a'; 100_000], b"a", &noise] {
            let gzip = compress(bytes).unwrap();
            assert!(decompressor.decompress(&gzip).unwrap() == bytes, "{}", bytes.len());
        }
    }
}
