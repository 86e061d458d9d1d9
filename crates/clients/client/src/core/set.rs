//! Sets of HSMs, as the bits of a `u32`.

/// The most HSMs that a client tracks: a cluster's 28, and replaced ones beside their successors.
pub const HSMS_MAX: usize = 32;

pub(super) fn bit(hsm: usize) -> u32 {
    u32::try_from(hsm).ok().and_then(|hsm| 1_u32.checked_shl(hsm)).unwrap_or(0)
}

/// The members of a bit set.
pub(super) fn members(mut bits: u32) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let first = (bits != 0).then(|| bits.trailing_zeros() as usize);
        bits &= bits.wrapping_sub(1);
        first
    })
}

/// The member whose turn it is, if all take turns.
pub(super) fn member_at(bits: u32, turn: u64) -> Option<usize> {
    members(bits).nth(usize::try_from(turn.checked_rem(bits.count_ones().into())?).ok()?)
}
