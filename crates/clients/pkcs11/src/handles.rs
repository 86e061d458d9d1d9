//! Handle allocation that also works with 32 bits.

use std::sync::atomic::{AtomicU64, Ordering};

use cryptoki_sys as ck;

use crate::ulong::narrow;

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ulong::widen;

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
