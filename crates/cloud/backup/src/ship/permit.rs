//! A local deadline that mirrors the shipper's lease. Every write to the store checks it, so that a
//! front end that was frozen past its lease writes nothing when it wakes.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// The permission to write until a deadline. Once a permit has expired or been revoked, it never
/// becomes valid again.
pub(crate) struct Permit(Mutex<Option<Instant>>);

impl Permit {
    pub(crate) const fn until(end: Instant) -> Self {
        Self(Mutex::new(Some(end)))
    }

    fn end(&self) -> MutexGuard<'_, Option<Instant>> {
        let mut end = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        end.take_if(|end| *end <= Instant::now());
        end
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.end().is_some()
    }

    /// Moves the deadline if the permit is still valid, and returns whether it was.
    pub(crate) fn extend(&self, until: Instant) -> bool {
        self.end().as_mut().map(|end| *end = until).is_some()
    }

    pub(crate) fn revoke(&self) {
        *self.end() = None;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_expired_permit_cannot_be_extended() {
        let later = Instant::now() + Duration::from_secs(3600);
        let valid = Permit::until(later);
        let expired = Permit::until(Instant::now());
        assert!(valid.extend(later) && valid.is_valid());
        assert!(!expired.extend(later) && !expired.is_valid());
        valid.revoke();
        assert!(!valid.extend(later));
    }
}
