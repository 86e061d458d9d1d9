//! Handle allocation that also works with 32 bits.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{PoisonError, RwLock};

use cryptoki_sys as ck;

use crate::ulong::{narrow, widen};

/// A session's handle has the index of its token in the bits above these, which leave room for 32-bit handles.
const COUNTER_BITS: u32 = ck::CK_ULONG::BITS - 7;

/// The top bit of a handle stays clear, for programs that store it in a signed integer.
pub(crate) const SLOTS_MAX: usize = 64;

pub(crate) fn token_of(session: ck::CK_SESSION_HANDLE) -> Option<usize> {
    usize::try_from(session >> COUNTER_BITS).ok()
}

/// Counts through the handles of one token, and wraps around.
#[derive(Default)]
pub(crate) struct Counter {
    token: ck::CK_ULONG,
    count: AtomicU64,
}

impl Counter {
    pub(crate) fn of_token(index: usize) -> Self {
        Self { token: narrow(index), count: AtomicU64::new(0) }
    }

    pub(crate) fn next(&self, in_use: impl Fn(ck::CK_ULONG) -> bool) -> ck::CK_ULONG {
        loop {
            let count = self.count.fetch_add(1, Ordering::Relaxed) & !(u64::MAX << COUNTER_BITS);
            let handle = (self.token << COUNTER_BITS) | narrow(count);
            if handle != ck::CK_INVALID_HANDLE && !in_use(handle) {
                return handle;
            }
        }
    }
}

/// Handles of token objects. With `DIRECT`, a handle is the object's 64-bit reference. Otherwise it
/// indexes a table, because references pass 2^32 after a restore.
#[derive(Default)]
pub(crate) struct TokenHandles<const DIRECT: bool = { ck::CK_ULONG::BITS == u64::BITS }>(
    RwLock<Table>,
);

#[derive(Default)]
struct Table {
    references: Vec<u64>,
    handles: BTreeMap<u64, ck::CK_OBJECT_HANDLE>,
}

impl<const DIRECT: bool> TokenHandles<DIRECT> {
    pub(crate) fn handle(&self, reference: u64) -> ck::CK_OBJECT_HANDLE {
        if DIRECT {
            return narrow(reference);
        }
        let mut table = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let Table { references, handles } = &mut *table;
        *handles.entry(reference).or_insert_with(|| {
            references.push(reference);
            narrow(references.len())
        })
    }

    pub(crate) fn reference(&self, handle: ck::CK_OBJECT_HANDLE) -> Option<u64> {
        if DIRECT {
            return Some(widen(handle));
        }
        let index = usize::try_from(handle).ok()?.checked_sub(1)?;
        self.0.read().unwrap_or_else(PoisonError::into_inner).references.get(index).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_that_share_their_low_bits_get_distinct_stable_handles() {
        let table = TokenHandles::<false>::default();
        let restored = (1 << 32) + 7;
        assert_eq!([7, restored, 7].map(|it| table.handle(it)), [1, 2, 1]);
        assert_eq!(
            [0, 1, 2, 3].map(|it| table.reference(it)),
            [None, Some(7), Some(restored), None]
        );
    }

    #[test]
    fn a_counter_that_wraps_skips_zero_and_handles_in_use() {
        let last = (1 << COUNTER_BITS) - 1;
        let counter = Counter { token: 0, count: widen(last).into() };
        assert_eq!([(); 2].map(|()| counter.next(|handle| handle == 1)), [last, 2]);
    }

    #[test]
    fn a_counter_that_wraps_stays_in_its_slot() {
        let counter = Counter { token: narrow(SLOTS_MAX - 1), count: u64::MAX.into() };
        assert_eq!([(); 2].map(|()| token_of(counter.next(|_| false))), [Some(SLOTS_MAX - 1); 2]);
    }
}
