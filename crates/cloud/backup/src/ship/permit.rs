//! The local view of the lease, so that a front end that was frozen writes nothing when it wakes.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// Once it has expired or been revoked, it is never valid again.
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

    /// Returns whether it was still valid.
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
        let (valid, expired) = (Permit::until(later), Permit::until(Instant::now()));
        assert!(valid.extend(later) && valid.is_valid());
        assert!(!expired.extend(later) && !expired.is_valid());
        valid.revoke();
        assert!(!valid.extend(later));
    }
}
