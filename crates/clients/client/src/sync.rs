//! Locking that ignores poisoning.

use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic in another thread of the application must not spread through a poisoned lock.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
