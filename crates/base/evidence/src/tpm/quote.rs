//! Parses a TPM quote: `TPMS_ATTEST` (TPM 2.0 Library, Part 2, 10.12).

use casemate_protocol::tpm::{ATTEST_QUOTE, GENERATED, Reader, SHA256};

/// Bytes of clock, counters and firmware version between `extraData` and the PCR selection.
const CLOCK_AND_FIRMWARE_BYTES: usize = 17 + 8;

/// What a TPM signed.
#[derive(Debug)]
pub struct Quote {
    /// `extraData`: the digest that the quote is bound to.
    pub bound_to: [u8; 32],
    /// The selected PCR indexes in the SHA-256 bank, ascending.
    pub registers: Vec<u8>,
    /// The SHA-256 of their concatenated values.
    pub registers_sha256: [u8; 32],
}

/// Returns the indexes of the set bits: bit 0 of byte 0 is PCR 0.
fn bits(bytes: &[u8]) -> Vec<u8> {
    let is_set = |bit: &u8| {
        let byte = bytes.get(usize::from(bit / 8));
        byte.is_some_and(|byte| byte >> (bit % 8) & 1 == 1)
    };
    (0..=u8::MAX).filter(is_set).collect()
}

impl Quote {
    /// Returns `None` for anything but a quote over the SHA-256 bank.
    #[must_use]
    pub fn read(quoted: &[u8]) -> Option<Self> {
        let rest = &mut Reader::new(quoted);
        (rest.u32()? == GENERATED && rest.u16()? == ATTEST_QUOTE).then_some(())?;
        let _signer = rest.sized()?;
        let bound_to = rest.sized()?.try_into().ok()?;
        rest.take(CLOCK_AND_FIRMWARE_BYTES)?;
        // Exactly one bank, so that the digest covers nothing else.
        (rest.u32()? == 1 && rest.u16()? == SHA256).then_some(())?;
        let length = usize::from(rest.u8()?);
        let registers = bits(rest.take(length)?);
        let registers_sha256 = rest.sized()?.try_into().ok()?;
        rest.is_empty().then_some(Self { bound_to, registers, registers_sha256 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A quote of PCRs 0, 7 and 16.
    fn quoted() -> Vec<u8> {
        let mut out = GENERATED.to_be_bytes().to_vec();
        out.extend(ATTEST_QUOTE.to_be_bytes());
        out.extend([0, 2, 9, 9]);
        out.extend([0, 32]);
        out.extend([1; 32]);
        out.extend([0; CLOCK_AND_FIRMWARE_BYTES]);
        out.extend([0, 0, 0, 1, 0, 0x0b, 3, 0b1000_0001, 0, 1]);
        out.extend([0, 32]);
        out.extend([2; 32]);
        out
    }

    #[test]
    fn valid_quote_is_parsed() {
        let quote = Quote::read(&quoted()).unwrap();
        assert_eq!(quote.registers, [0, 7, 16]);
        assert_eq!((quote.bound_to, quote.registers_sha256), ([1; 32], [2; 32]));
    }

    #[test]
    fn truncated_or_extended_quote_is_rejected() {
        let whole = quoted();
        for length in 0..whole.len() {
            assert!(Quote::read(&whole[..length]).is_none(), "{length}");
        }
        assert!(Quote::read(&[&whole[..], &[0]].concat()).is_none());
    }

    #[test]
    fn wrong_magic_type_or_bank_is_rejected() {
        // Corrupts the magic number, the type, the number of banks and the bank's algorithm.
        let bank = 4 + 2 + 4 + 34 + CLOCK_AND_FIRMWARE_BYTES;
        for place in [0, 3, 4, 5, bank + 3, bank + 4, bank + 5] {
            let mut other = quoted();
            other[place] ^= 1;
            assert!(Quote::read(&other).is_none(), "{place}");
        }
    }
}
