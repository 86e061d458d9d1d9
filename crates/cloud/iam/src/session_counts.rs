//! Caches large counts of unexpired sessions, so that checking the session quotas does not count
//! the rows again for every new session.
//!
//! A count is reused for a time proportional to its size. That bounds the rows per second that one
//! account can make the database read. A cached count is approximate: it includes the sessions that
//! this front end has issued since, but ignores expiries and the sessions issued by other front
//! ends.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use casemate_aws_wire::AccountId;

/// Counts below this are never cached, so a small quota is enforced exactly.
pub(crate) const REUSED_FROM: usize = 1_000;
const REUSE_PER_SESSION: Duration = Duration::from_micros(100);

/// Whose sessions are counted: an account, and either one of its principals or `None` for the whole
/// account.
pub(crate) type Holder = (AccountId, Option<String>);

struct Count {
    sessions: usize,
    valid_until: Instant,
}

#[derive(Default)]
pub(crate) struct SessionCounts(Mutex<HashMap<Holder, Count>>);

impl SessionCounts {
    fn counts(&self) -> MutexGuard<'_, HashMap<Holder, Count>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn recent(&self, holder: &Holder, now: Instant) -> Option<usize> {
        self.counts().get(holder).filter(|it| now < it.valid_until).map(|it| it.sessions)
    }

    /// Whether the holder's last count was large enough to be reused.
    pub(crate) fn is_large(&self, holder: &Holder) -> bool {
        self.counts().contains_key(holder)
    }

    pub(crate) fn note_count(&self, holder: &Holder, sessions: usize, now: Instant) {
        let mut counts = self.counts();
        if sessions < REUSED_FROM {
            counts.remove(holder);
            return;
        }

        if counts.len() == counts.capacity() {
            counts.retain(|_, count| now < count.valid_until);
        }
        let valid_until = now + REUSE_PER_SESSION * u32::try_from(sessions).unwrap_or(u32::MAX);
        counts.insert(holder.clone(), Count { sessions, valid_until });
    }

    pub(crate) fn note_new_session(&self, holder: &Holder) {
        if let Some(count) = self.counts().get_mut(holder) {
            count.sessions += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::SESSIONS_PER_PRINCIPAL;

    #[test]
    fn twenty_five_sessions_a_second_stay_within_the_quota_at_a_constant_cost() {
        const PER_HOUR: usize = 25 * 3600;
        let counts = SessionCounts::default();
        let holder = Holder::default();
        let mut now = Instant::now();
        let mut rows_read = 0;
        for issued in 0..3 * PER_HOUR {
            let unexpired = issued.min(PER_HOUR);
            let assumed = counts.recent(&holder, now).unwrap_or_else(|| {
                counts.note_count(&holder, unexpired, now);
                rows_read += unexpired;
                unexpired
            });
            assert!((unexpired..SESSIONS_PER_PRINCIPAL).contains(&assumed), "{issued}");
            counts.note_new_session(&holder);
            now += Duration::from_millis(40);
        }
        assert!(rows_read / (3 * PER_HOUR) <= 410, "{rows_read}");
    }
}
