//! The format of every object but events. It does no I/O.
//!
//! ```text
//! object    = "CSMTOBJ1" ‖ signer's public key ‖ signature ‖ header length (u32) ‖ header ‖ body
//! signature = Ed25519 over ("casemate/backup-object/v1" ‖ header)
//! header    = JSON, with the object's name, SHA-256(body) and SHA-256(the predecessor's header)
//! body      = DEFLATE(content), sealed for the recovery key with the name as the context
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::io::{Read as _, Write as _};
use std::str::FromStr;

use casemate_crypto::digest::sha256;
use casemate_crypto::ed25519::{self, KEY_BYTES, SIGNATURE_BYTES, Scheme};
use casemate_crypto::{Secret, hybrid};
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::layout::Place;
use crate::{Error, Result};

const MAGIC: &[u8; 8] = b"CSMTOBJ1";
const DOMAIN: &[u8] = b"casemate/backup-object/v1";
const PREFIX_BYTES: usize = MAGIC.len() + KEY_BYTES + SIGNATURE_BYTES + 4;
const HEADER_BYTES_MAX: usize = 4 << 20;
/// A longer backup is cut into several objects, which bounds memory on both sides.
pub(crate) const CONTENT_BYTES_MAX: usize = 2 << 20;
pub(crate) const OBJECT_BYTES_MAX: u64 = (HEADER_BYTES_MAX + 2 * CONTENT_BYTES_MAX) as u64;

/// The restore points of other streams that were in the store when an object was written.
pub(crate) type Needs = BTreeMap<String, Place>;

/// The signed, readable part of an object. Times are the database's, in Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) name: String,
    pub(crate) time: i64,
    /// The digest of the chain's previous object.
    pub(crate) previous: Option<String>,
    /// Whether a backup begins here. It supersedes an unfinished one.
    pub(crate) first: bool,
    pub(crate) end: End,
    /// Where the source continues after the chain's newest restore point.
    pub(crate) cursor: Option<String>,
    /// The chain's first restore point, once it has one.
    pub(crate) base: Option<Base>,
    /// Only the entries that differ from the chain's earlier ones.
    pub(crate) needs: Needs,
    /// SHA-256 of the recovery public key.
    pub(crate) recipient: String,
    /// SHA-256 of the body.
    pub(crate) body: String,
}

/// What an object completes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum End {
    /// Nothing: the backup continues in the next object.
    #[default]
    Nothing,
    /// A full backup that may be behind the previous chain.
    Backup,
    /// A backup that makes a restore point.
    Point,
    /// The stream: its cluster has no HSMs any more.
    Stream,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Base {
    pub(crate) time: i64,
    pub(crate) sequence: u64,
}

/// SHA-256 of the public key that signs an installation's objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signer([u8; 32]);

impl fmt::Display for Signer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&hex::encode(self.0))
    }
}

impl FromStr for Signer {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let bytes = hex::decode(text.trim()).ok().and_then(|bytes| bytes.try_into().ok());
        bytes
            .map(Self)
            .ok_or_else(|| Error::other("a signer's fingerprint has 64 hexadecimal digits"))
    }
}

/// Why an object cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("is missing")]
    Missing,
    #[error("was changed or truncated")]
    Changed,
    #[error("was signed by another installation, {0}")]
    Foreign(Signer),
    #[error("is out of order: it was written as {0}")]
    Misplaced(String),
    #[error("does not continue the object before it")]
    Unlinked,
}

/// The keys with which an installation writes. They cannot decrypt.
pub struct Identity {
    signing_key: ed25519::PrivateKey,
    recovery_key: Vec<u8>,
}

pub(crate) struct Sealed {
    pub(crate) bytes: Vec<u8>,
    pub(crate) digest: String,
}

pub(crate) fn fingerprint(bytes: &[u8]) -> String {
    hex::encode(sha256(&[bytes]))
}

impl Identity {
    /// Derives the signing key from `secret`. `recovery_key` is the public half.
    #[must_use]
    pub fn new(secret: &[u8], recovery_key: Vec<u8>) -> Self {
        let seed = Zeroizing::new(sha256(&[DOMAIN, secret]));
        Self { signing_key: ed25519::PrivateKey::from_seed(&seed), recovery_key }
    }

    /// What a restore must be told to trust.
    #[must_use]
    pub fn signer(&self) -> Signer {
        Signer(sha256(&[self.signing_key.public_key()]))
    }

    pub(crate) fn recipient(&self) -> String {
        fingerprint(&self.recovery_key)
    }

    /// Fills in the header's `recipient` and `body`.
    pub(crate) fn seal(&self, header: Header, content: &[u8], compress: bool) -> Result<Sealed> {
        let level = if compress { Compression::fast() } else { Compression::none() };
        let mut encoder = DeflateEncoder::new(Vec::with_capacity(content.len() + 1024), level);
        encoder.write_all(content)?;
        let deflated = Zeroizing::new(encoder.finish()?);
        let body = hybrid::seal(&self.recovery_key, header.name.as_bytes(), &deflated)
            .map_err(Error::other)?;
        let header = Header { recipient: self.recipient(), body: fingerprint(&body), ..header };
        let header = serde_json::to_vec(&header)?;
        let length = u32::try_from(header.len()).ok().filter(|_| header.len() <= HEADER_BYTES_MAX);
        let length = length.ok_or_else(|| Error::other("an object's header is too long"))?;
        let signature = self
            .signing_key
            .sign(Scheme::Pure, &[DOMAIN, &header].concat())
            .map_err(Error::other)?;
        let key = self.signing_key.public_key();
        let bytes = [&MAGIC[..], key, &signature, &length.to_be_bytes(), &header, &body].concat();
        Ok(Sealed { bytes, digest: fingerprint(&header) })
    }
}

/// A header whose signature and name have been checked.
#[derive(Clone, Debug)]
pub(crate) struct Verified {
    pub(crate) header: Header,
    pub(crate) digest: String,
    body_offset: usize,
}

/// How many of an object's bytes `verify` needs, judging by its first ones.
pub(crate) fn header_end(start: &[u8]) -> Option<usize> {
    let length = start.get(..PREFIX_BYTES)?.last_chunk()?;
    let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    (length <= HEADER_BYTES_MAX).then(|| PREFIX_BYTES + length)
}

/// Checks the object that is stored as `name`. Nothing is parsed before the signature holds.
pub(crate) fn verify(
    name: &str,
    start: &[u8],
    signer: Signer,
) -> std::result::Result<Verified, Fault> {
    let split = || {
        let end = header_end(start)?;
        let (key, rest) = start.strip_prefix(MAGIC)?.split_first_chunk::<KEY_BYTES>()?;
        let (signature, header) = (rest.get(..SIGNATURE_BYTES)?, start.get(PREFIX_BYTES..end)?);
        ed25519::verify(key, Scheme::Pure, &[DOMAIN, header].concat(), signature).ok()?;
        Some((Signer(sha256(&[key])), header, end))
    };
    let (found, bytes, body_offset) = split().ok_or(Fault::Changed)?;
    if found != signer {
        return Err(Fault::Foreign(found));
    }
    let header: Header = serde_json::from_slice(bytes).or(Err(Fault::Changed))?;
    if header.name != name {
        return Err(Fault::Misplaced(header.name));
    }
    Ok(Verified { header, digest: fingerprint(bytes), body_offset })
}

impl Verified {
    /// Checks and decrypts the body of the whole object.
    pub(crate) fn open(
        &self,
        object: &[u8],
        key: &hybrid::PrivateKey,
    ) -> std::result::Result<Secret, Fault> {
        let body = object.get(self.body_offset..).filter(|it| fingerprint(it) == self.header.body);
        let deflated = key.open(self.header.name.as_bytes(), body.ok_or(Fault::Changed)?);
        let deflated = deflated.or(Err(Fault::Changed))?;
        let mut content = Vec::new();
        let mut decoder = DeflateDecoder::new(deflated.expose()).take(CONTENT_BYTES_MAX as u64 + 1);
        let complete = decoder.read_to_end(&mut content).is_ok_and(|it| it <= CONTENT_BYTES_MAX);
        let content = Secret::from_vec(content);
        if complete { Ok(content) } else { Err(Fault::Changed) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn sealed(content: &[u8]) -> (Vec<u8>, Signer, hybrid::PrivateKey) {
        let key = hybrid::PrivateKey::generate().unwrap();
        let identity = Identity::new(b"secret", key.public_key().to_vec());
        let header = Header { name: "a".into(), ..Header::default() };
        (identity.seal(header, content, true).unwrap().bytes, identity.signer(), key)
    }

    #[test]
    fn another_name_signer_or_key_is_refused() {
        let (object, signer, _) = sealed(b"content");
        assert_eq!(verify("b", &object, signer).unwrap_err(), Fault::Misplaced("a".into()));
        assert_eq!(verify("a", &object, Signer([0; 32])).unwrap_err(), Fault::Foreign(signer));
        let other = hybrid::PrivateKey::generate().unwrap();
        assert!(verify("a", &object, signer).unwrap().open(&object, &other).is_err());
        assert_eq!(signer.to_string().parse::<Signer>().unwrap(), signer);
    }

    #[test]
    fn content_beyond_the_limit_is_not_inflated() {
        let (object, signer, key) = sealed(&vec![0; CONTENT_BYTES_MAX + 1]);
        assert!(verify("a", &object, signer).unwrap().open(&object, &key).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 400,
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn an_object_opens_only_if_no_byte_has_changed(
            content in prop::collection::vec(any::<u8>(), 0..200),
            at: Index,
            in_prefix: bool,
            removed in prop_oneof![0..4_usize, Just(usize::MAX)],
            inserted in prop::collection::vec(any::<u8>(), 0..4),
        ) {
            let (object, signer, key) = sealed(&content);
            let open = |bytes: &[u8]| verify("a", bytes, signer)?.open(bytes, &key);
            let opened = open(&object).unwrap();
            prop_assert_eq!(opened.expose(), &content);
            let at = at.index(if in_prefix { PREFIX_BYTES } else { object.len() + 1 });
            let mut changed = object.clone();
            changed.splice(at..at.saturating_add(removed).min(object.len()), inserted);
            prop_assert_eq!(open(&changed).is_ok(), changed == object);
        }

        #[test]
        fn arbitrary_bytes_are_no_object(rest in prop::collection::vec(any::<u8>(), 0..300)) {
            prop_assert!(verify("a", &[MAGIC, &rest[..]].concat(), Signer([0; 32])).is_err());
        }
    }
}
