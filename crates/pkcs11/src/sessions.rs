//! Sessions: what an application has begun. They live here alone; no HSM knows of them, so none can lose one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use cryptoki_sys as ck;

use crate::code::{Code, Result};
use crate::handles::Counter;
use crate::operations::Active;

/// Sessions of one application at one time: each costs a few hundred bytes.
pub(crate) const SESSIONS_MAX: usize = 100_000;

/// One session.
pub(crate) struct Session {
    pub(crate) handle: ck::CK_SESSION_HANDLE,
    pub(crate) writes: bool,
    active: Mutex<Active>,
}

impl Session {
    /// Returns what is active. A session is one thread's at a time; another one that comes all the same, as to cancel, waits here until the call
    /// has its answer.
    pub(crate) fn active(&self) -> MutexGuard<'_, Active> {
        self.active.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks that objects of the token may be changed through this session.
    ///
    /// # Errors
    /// `CKR_SESSION_READ_ONLY`.
    pub(crate) const fn require_writes(&self) -> Result<()> {
        if self.writes { Ok(()) } else { Err(Code(ck::CKR_SESSION_READ_ONLY)) }
    }
}

/// The sessions of one slot.
pub(crate) struct Sessions {
    open: RwLock<BTreeMap<ck::CK_SESSION_HANDLE, Arc<Session>>>,
    counter: Counter,
}

impl Sessions {
    pub(crate) fn new(slot: ck::CK_SLOT_ID) -> Self {
        Self { open: RwLock::default(), counter: Counter::in_slot(slot) }
    }

    /// Opens a session.
    ///
    /// # Errors
    /// `CKR_SESSION_COUNT`.
    pub(crate) fn open(&self, writes: bool) -> Result<ck::CK_SESSION_HANDLE> {
        let mut open = self.open.write().unwrap_or_else(PoisonError::into_inner);
        if open.len() >= SESSIONS_MAX {
            return Err(Code(ck::CKR_SESSION_COUNT));
        }
        let handle = self.counter.next(|handle| open.contains_key(&handle));
        let session = Session { handle, writes, active: Mutex::default() };
        open.insert(handle, Arc::new(session));
        Ok(handle)
    }

    /// Returns a session.
    ///
    /// # Errors
    /// `CKR_SESSION_HANDLE_INVALID`.
    pub(crate) fn get(&self, handle: ck::CK_SESSION_HANDLE) -> Result<Arc<Session>> {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        open.get(&handle).map(Arc::clone).ok_or(Code::SESSION_HANDLE_INVALID)
    }

    /// Closes a session; returns whether it was the last.
    ///
    /// # Errors
    /// `CKR_SESSION_HANDLE_INVALID`.
    pub(crate) fn close(&self, handle: ck::CK_SESSION_HANDLE) -> Result<bool> {
        let mut open = self.open.write().unwrap_or_else(PoisonError::into_inner);
        open.remove(&handle).map(drop).ok_or(Code::SESSION_HANDLE_INVALID)?;
        Ok(open.is_empty())
    }

    /// Closes all sessions.
    pub(crate) fn close_all(&self) {
        self.open.write().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Returns how many are open, and how many of them may write.
    pub(crate) fn count(&self) -> (usize, usize) {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        (open.len(), open.values().filter(|session| session.writes).count())
    }
}
