//! PKCS#7 padding (RFC 5652 §6.3), known as PKCS#5 padding when the block has 8 bytes.

use crate::{Error, Wiped};

pub(crate) fn pad(data: &[u8], block_bytes: usize) -> Result<Wiped, Error> {
    let padding = block_bytes - data.len() % block_bytes;
    let mut padded = Wiped::from(Vec::with_capacity(data.len() + padding));
    padded.extend_from_slice(data);
    padded.resize(data.len() + padding, u8::try_from(padding).map_err(|_error| Error::Library)?);
    Ok(padded)
}

/// Removes the padding from whole blocks. Timing does not reveal which byte is wrong; on failure the plaintext is wiped.
pub(crate) fn unpad(padded: Vec<u8>, block_bytes: usize) -> Result<Vec<u8>, Error> {
    let mut padded = Wiped::from(padded);
    let last = usize::from(padded.last().copied().ok_or(Error::DataLength)?);
    let out_of_range = u8::from(last == 0) | u8::from(last > block_bytes);
    let tail = padded.iter().rev().take(block_bytes).enumerate();
    let wrong = tail.fold(out_of_range, |wrong, (at, &byte)| {
        wrong | (u8::from(at < last) & u8::from(usize::from(byte) != last))
    });
    if wrong != 0 {
        return Err(Error::Decryption);
    }
    let length = padded.len() - last;
    padded.truncate(length);
    Ok(std::mem::take(&mut *padded))
}
