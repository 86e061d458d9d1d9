//! The format of symmetric ciphertexts (`docs/use/kms/README.md`). Customers store them
//! indefinitely.
//!
//! ```text
//! blob   = header ‖ envelope
//! header = "CMK" ‖ version (1) ‖ multi-Region flag (1) ‖ key id (16) ‖ material id (32)
//! AAD    = header ‖ (length (u64) ‖ key ‖ length (u64) ‖ value)*       sorted by key
//! ```
//!
//! For a key in an external key store, the envelope is encrypted again: see `casemate_xks::Sealed`.

use casemate_aws_wire::{Error, Result, SmallString, Tags, ids};
use casemate_crypto::digest::sha256;
use casemate_sdk::{Buffer, Mechanism, MechanismType, Parameters};

use crate::wire::Field;

const MAGIC: &[u8] = b"CMK\x01";
const HEADER_BYTES: usize = MAGIC.len() + 1 + 16 + 32;

pub(crate) type Header = [u8; HEADER_BYTES];

pub(crate) struct Ciphertext<'a> {
    pub(crate) key_id: SmallString<36>,
    pub(crate) material_id: SmallString<64>,
    pub(crate) header: &'a [u8],
    pub(crate) envelope: &'a [u8],
}

impl<'a> Ciphertext<'a> {
    pub(crate) fn parse(blob: &'a [u8]) -> Option<Self> {
        let (header, envelope) = blob.split_at_checked(HEADER_BYTES)?;
        let (multi_region, ids) = header.strip_prefix(MAGIC)?.split_first()?;
        let (id, material_id) = ids.split_first_chunk()?;
        let key_id = match multi_region {
            0 => ids::format_uuid(id),
            1 => SmallString::from_iter(["mrk-", SmallString::<32>::hex(id).as_str()]),
            _ => return None,
        };
        Some(Self { key_id, material_id: SmallString::hex(material_id), header, envelope })
    }
}

/// A `CiphertextBlob` for a response. The ciphertext of an RSA key has no header.
pub(crate) struct NewBlob {
    pub(crate) header: Option<Header>,
    pub(crate) body: Buffer,
}

impl NewBlob {
    pub(crate) fn field(&self) -> Field<'_> {
        Field::Joined(self.header.as_slice().as_flattened(), &self.body)
    }
}

pub(crate) fn header(key_id: &str, material_id: &str) -> Result<Header> {
    let multi_region = key_id.strip_prefix("mrk-");
    let digits: SmallString<96> =
        multi_region.unwrap_or(key_id).split('-').chain([material_id]).collect();

    let mut header = [0; HEADER_BYTES];
    header[..MAGIC.len()].copy_from_slice(MAGIC);
    header[MAGIC.len()] = multi_region.is_some().into();
    hex::decode_to_slice(&*digits, &mut header[MAGIC.len() + 1..]).map_err(Error::internal)?;
    Ok(header)
}

pub(crate) fn aad(header: &[u8], context: &Tags) -> Vec<u8> {
    let texts = || context.iter().flat_map(|(key, value)| [key, value]);
    let mut aad = Vec::with_capacity(header.len() + texts().map(|it| 8 + it.len()).sum::<usize>());
    aad.extend(header);
    for text in texts() {
        aad.extend((text.len() as u64).to_be_bytes());
        aad.extend(text.as_bytes());
    }
    aad
}

/// The HSM mechanism that encrypts and decrypts the envelope that follows `header`.
pub(crate) fn mechanism(header: &[u8], context: &Tags) -> Mechanism {
    Mechanism::new(MechanismType::AesEnvelope, Parameters::Envelope { aad: aad(header, context) })
}

/// The AAD for an external key store's proxy. The context is hashed, because a proxy need not
/// accept an AAD as long as the longest encryption context.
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
                [&header(&parsed.key_id, &parsed.material_id).unwrap()[..], parsed.envelope].concat()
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
