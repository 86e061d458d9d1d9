//! Decides whether the given shares make up complete recovery keys, and which signer of backups to
//! trust. This module does no I/O.

use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The part of a share's file that can be read without its passphrase. A key that is not split has
/// one share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// Identifies the key.
    pub key: [u8; 32],
    /// How many different shares make up the key.
    pub threshold: u8,
    /// Distinguishes this share from the key's other shares.
    pub number: u8,
}

impl Share {
    /// Whether this is a share of the key with this public half.
    #[must_use]
    pub fn is_of(self, public_key: &[u8]) -> bool {
        self.key == casemate_crypto::digest::sha256(&[public_key])
    }
}

/// The trust anchor for backups, as a key file names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Anchor<Signer> {
    /// The fingerprint of the key whose signatures a restore accepts.
    pub signer: Signer,
    /// How often the credentials had been rotated when the file was written. The highest count
    /// identifies the newest signer.
    pub rotations: u32,
}

/// Returns how many more shares the key of `share` needs, in addition to those in `given`.
#[must_use]
pub fn missing(share: Share, given: impl IntoIterator<Item = Share>) -> usize {
    let own = given.into_iter().filter(|it| (it.key, it.threshold) == (share.key, share.threshold));
    usize::from(share.threshold)
        .saturating_sub(own.map(|it| it.number).collect::<BTreeSet<_>>().len())
}

/// Returns the newest signer that `files` name, because a retired signer must not be trusted by
/// itself. An entry without a share is a file that names only a signer.
///
/// The holder of one share must not be able to choose the signer, and so to pass off a forged
/// backup. A split key's signer therefore counts only if a threshold of its shares agree on it.
///
/// # Errors
/// Returns the index of a share if too few shares of the same key name its signer.
pub fn newest_signer<Signer: Copy + PartialEq>(
    files: &[(Option<Share>, Option<Anchor<Signer>>)],
) -> Result<Option<Signer>, usize> {
    for (index, (share, anchor)) in files.iter().enumerate() {
        let agreeing = files.iter().filter(|it| it.1 == *anchor).filter_map(|it| it.0);
        if anchor.is_some() && share.is_some_and(|share| missing(share, agreeing) > 0) {
            return Err(index);
        }
    }

    let anchors = files.iter().filter_map(|it| it.1);
    Ok(anchors.min_by_key(|it| Reverse(it.rotations)).map(|it| it.signer))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn share(key: u8, threshold: u8, number: u8) -> Share {
        Share { key: [key; 32], threshold, number }
    }

    #[test]
    fn only_different_shares_of_the_same_key_count() {
        let given =
            [share(1, 3, 1), share(1, 3, 1), share(2, 2, 2), share(2, 2, 3), share(1, 1, 2)];
        assert_eq!(given.map(|it| missing(it, given)), [2, 2, 0, 0, 0]);
    }

    #[test]
    fn no_single_share_chooses_the_signer() {
        let anchor = |signer, rotations| Some(Anchor { signer, rotations });
        let (old, real) = ((Some(share(1, 1, 1)), anchor("old", 0)), anchor("real", 1));
        let of = |number, anchor| (Some(share(2, 2, number)), anchor);
        assert_eq!(newest_signer(&[old, of(1, real), of(2, real), of(3, None)]), Ok(Some("real")));
        assert_eq!(newest_signer(&[of(1, None), of(2, None), (None, real), old]), Ok(Some("real")));
        assert_eq!(newest_signer(&[of(1, None), of(2, None)]), Ok(None));
        for forged in
            [anchor("forged", 0), anchor("forged", 1), anchor("forged", 2), anchor("real", 2)]
        {
            assert_eq!(newest_signer(&[of(1, real), of(2, real), of(3, forged)]), Err(2));
            assert_eq!(newest_signer(&[of(3, forged), of(3, forged), of(1, None)]), Err(0));
        }
    }
}
