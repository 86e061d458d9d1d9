//! Handle tables. No handle is issued twice, so a stale one, or one of another kind, is always detected.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use crate::error::{Nte, Result};

static NEXT: AtomicUsize = AtomicUsize::new(1);

pub(crate) struct Handles<T>(RwLock<BTreeMap<usize, Arc<T>>>);

impl<T> Handles<T> {
    pub(crate) const fn new() -> Self {
        Self(RwLock::new(BTreeMap::new()))
    }

    pub(crate) fn insert(&self, value: T) -> usize {
        // Odd, so that a handle never equals the address of an allocation.
        let handle = NEXT.fetch_add(2, Ordering::Relaxed);
        self.0.write().unwrap_or_else(PoisonError::into_inner).insert(handle, Arc::new(value));
        handle
    }

    /// The value stays alive even if another thread frees the handle.
    pub(crate) fn get(&self, handle: usize) -> Result<Arc<T>> {
        let all = self.0.read().unwrap_or_else(PoisonError::into_inner);
        Ok(all.get(&handle).cloned().ok_or(Nte::InvalidHandle)?)
    }

    pub(crate) fn remove(&self, handle: usize) -> Result {
        let removed = self.0.write().unwrap_or_else(PoisonError::into_inner).remove(&handle);
        Ok(removed.map(drop).ok_or(Nte::InvalidHandle)?)
    }
}
