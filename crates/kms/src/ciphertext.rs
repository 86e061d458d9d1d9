//! The format of symmetric ciphertexts (`docs/use/kms/README.md`). Customers store them indefinitely.
//!
//! ```text
//! blob   = header ‖ envelope
//! header = "CMK" ‖ version (1) ‖ multi-Region flag (1) ‖ key id (16) ‖ material id (32)
//! AAD    = header ‖ (length (u64) ‖ key ‖ length (u64) ‖ value)*       sorted by key
//! ```
//!
//! For a key in an external key store, the envelope is encrypted again: see `casemate_xks::Sealed`.

use casemate_aws_wire::{Error, Result, Tags};
use casemate_crypto::digest::sha256;

const MAGIC: &[u8] = b"CMK\x01";
const HEADER_BYTES: usize = MAGIC.len() + 1 + 16 + 32;

pub(crate) struct Ciphertext<'a> {
    pub(crate) key_id: String,
    pub(crate) material_id: String,
    pub(crate) header: &'a [u8],
    pub(crate) envelope: &'a [u8],
}

impl<'a> Ciphertext<'a> {
    pub(crate) fn parse(blob: &'a [u8]) -> Option<Self> {
        let (header, envelope) = blob.split_at_checked(HEADER_BYTES)?;
        let (multi_region, ids) = header.strip_prefix(MAGIC)?.split_first()?;
        let (id, material_id) = (hex::encode(&ids[..16]), hex::encode(&ids[16..]));
        let key_id = match multi_region {
            0 => [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-"),
            1 => format!("mrk-{id}"),
            _ => return None,
        };
        Some(Self { key_id, material_id, header, envelope })
    }
}

pub(crate) fn header(key_id: &str, material_id: &str) -> Result<Vec<u8>> {
    let multi_region = key_id.strip_prefix("mrk-");
    let digits = multi_region.unwrap_or(key_id).replace('-', "") + material_id;
    let mut ids = [0; 48];
    hex::decode_to_slice(digits, &mut ids).map_err(Error::internal)?;
    Ok([MAGIC, &[u8::from(multi_region.is_some())], &ids].concat())
}

pub(crate) fn aad(header: &[u8], context: &Tags) -> Vec<u8> {
    let mut aad = header.to_vec();
    for text in context.iter().flat_map(|(key, value)| [key, value]) {
        aad.extend((text.len() as u64).to_be_bytes());
        aad.extend(text.as_bytes());
    }
    aad
}

/// The AAD of an external key store's proxy, which need not accept the longest context.
pub(crate) fn outer_aad(header: &[u8], context: &Tags) -> Vec<u8> {
    [header, &sha256(&[&aad(header, context)])].concat()
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn a_blob_is_rejected_or_round_trips(flag in 0..3_u8, rest in vec(any::<u8>(), 0..100)) {
            let blob = [MAGIC, &[flag], &rest].concat();
            let encoded = Ciphertext::parse(&blob).map(|parsed| {
                [&header(&parsed.key_id, &parsed.material_id).unwrap(), parsed.envelope].concat()
            });
            prop_assert_eq!(encoded, (flag < 2 && rest.len() >= 48).then_some(blob));
        }

        #[test]
        fn different_contexts_have_different_aad(
            one in btree_map("a{0,2}", "a{0,2}", 0..3),
            other in btree_map("a{0,2}", "a{0,2}", 0..3),
        ) {
            prop_assert_eq!(aad(b"", &one) == aad(b"", &other), one == other);
        }
    }
}
