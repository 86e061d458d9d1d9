//! Recognizes the digests of approved hash functions, where the mechanism names none.

/// NIST's arc of hash functions, 2.16.840.1.101.3.4.2.
pub(super) const NIST_HASHES: &[u8] = b"\x60\x86\x48\x01\x65\x03\x04\x02";

/// The members of that arc that are SHA-2 and SHA-3, with the bytes of their digests.
const SHA_2_AND_3: [(u8, usize); 10] =
    [(1, 32), (2, 48), (3, 64), (4, 28), (5, 28), (6, 32), (7, 28), (8, 32), (9, 48), (10, 64)];
const SHA_1: (&[u8], usize) = (b"\x2b\x0e\x03\x02\x1a", 20);

pub(super) fn has_approved_length(digest: &[u8], with_sha_1: bool) -> bool {
    SHA_2_AND_3.iter().any(|(_, bytes)| *bytes == digest.len())
        || with_sha_1 && digest.len() == SHA_1.1
}

pub(super) fn is_approved_digest_info(data: &[u8], with_sha_1: bool) -> bool {
    digest_info(data).is_some_and(|(oid, digest)| match oid.strip_prefix(NIST_HASHES) {
        Some(&[member]) => SHA_2_AND_3.contains(&(member, digest.len())),
        _ => with_sha_1 && (oid, digest.len()) == SHA_1,
    })
}

/// Returns the OID and the digest of a DigestInfo (RFC 8017 §9.2), whose parameters are NULL or absent.
fn digest_info(data: &[u8]) -> Option<(&[u8], &[u8])> {
    let (content, []) = element(0x30, data)? else { return None };
    let (algorithm, rest) = element(0x30, content)?;
    let (oid, [] | [0x05, 0x00]) = element(0x06, algorithm)? else { return None };
    let (digest, []) = element(0x04, rest)? else { return None };
    Some((oid, digest))
}

/// Splits off the content of a DER element of less than 128 bytes.
fn element(tag: u8, data: &[u8]) -> Option<(&[u8], &[u8])> {
    let [found, length @ ..=0x7f, rest @ ..] = data else { return None };
    rest.split_at_checked(usize::from(*length)).filter(|_| *found == tag)
}
