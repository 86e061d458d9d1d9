//! What the files of several recovery keys amount to, when a command is given them together.

use std::cmp::Reverse;
use std::collections::BTreeSet;

/// What a share's file says without its passphrase. A key that is not split has one share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// Identifies the key.
    pub key: [u8; 32],
    /// How many different shares make up the key.
    pub threshold: u8,
    /// Tells it from the key's other shares.
    pub number: u8,
}

/// The signer of an installation's backups, as a file names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Anchor<Signer> {
    /// Whose backups a restore accepts.
    pub signer: Signer,
    /// How often the credentials had been rotated. It tells which signer is the newest.
    pub rotations: u32,
}

/// How many more shares `share`'s key needs, beside those of it in `given`.
#[must_use]
pub fn missing(share: Share, given: impl IntoIterator<Item = Share>) -> usize {
    let own = given.into_iter().filter(|it| (it.key, it.threshold) == (share.key, share.threshold));
    usize::from(share.threshold)
        .saturating_sub(own.map(|it| it.number).collect::<BTreeSet<_>>().len())
}

/// The newest signer, because a retired one must not be trusted by itself. A file without a share
/// names only a signer.
///
/// The holder of one share must not choose the signer, and with it a forged backup. So a split key
/// names a signer only if enough of its shares do.
///
/// # Errors
/// The index of a share whose signer too few of its key's shares name.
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
