//! Sessions. They exist only in this process, so an HSM's failure cannot lose one.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use cryptoki_sys as ck;

use crate::code::{Code, Result};
use crate::handles::Counter;
use crate::operations::Active;
use crate::ulong::widen;

/// Each session takes a few hundred bytes.
pub(crate) const SESSIONS_MAX: usize = 100_000;

pub(crate) struct Session {
    pub(crate) handle: ck::CK_SESSION_HANDLE,
    pub(crate) writes: bool,
    active: Mutex<Active>,
    /// The `CKF_*` flags of the kinds of operation that have not been started since the last interruption.
    interrupted: AtomicU64,
}

impl Session {
    /// Locks the active operations. A second thread, such as one that cancels, waits for the current call.
    pub(crate) fn active(&self) -> MutexGuard<'_, Active> {
        self.active.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a call failed in an outage. Programs often abandon their operations then, without the call that
    /// would end them. So each can still continue, but also gives way to the next one of its kind.
    pub(crate) fn interrupt(&self) {
        self.interrupted.store(u64::MAX, Ordering::Relaxed);
    }

    /// Like [`Self::active`], for the `Init` function of the kind with this `CKF_*` flag.
    pub(crate) fn active_for_init(&self, kind: ck::CK_FLAGS) -> MutexGuard<'_, Active> {
        let mut active = self.active();
        if self.interrupted.fetch_and(!widen(kind), Ordering::Relaxed) & widen(kind) != 0 {
            active.cancel(kind);
        }
        active
    }

    /// Returns `CKR_SESSION_READ_ONLY` unless this session may modify token objects.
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
    pub(crate) fn new(token_index: usize) -> Self {
        Self { open: RwLock::default(), counter: Counter::of_token(token_index) }
    }

    pub(crate) fn open(&self, writes: bool) -> Result<ck::CK_SESSION_HANDLE> {
        let mut open = self.open.write().unwrap_or_else(PoisonError::into_inner);
        if open.len() >= SESSIONS_MAX {
            return Err(Code(ck::CKR_SESSION_COUNT));
        }
        let handle = self.counter.next(|handle| open.contains_key(&handle));
        let session =
            Session { handle, writes, active: Mutex::default(), interrupted: AtomicU64::new(0) };
        open.insert(handle, Arc::new(session));
        Ok(handle)
    }

    pub(crate) fn get(&self, handle: ck::CK_SESSION_HANDLE) -> Result<Arc<Session>> {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        open.get(&handle).map(Arc::clone).ok_or(Code::SESSION_HANDLE_INVALID)
    }

    /// Closes a session, and returns whether it was the last.
    pub(crate) fn close(&self, handle: ck::CK_SESSION_HANDLE) -> Result<bool> {
        let mut open = self.open.write().unwrap_or_else(PoisonError::into_inner);
        open.remove(&handle).map(drop).ok_or(Code::SESSION_HANDLE_INVALID)?;
        Ok(open.is_empty())
    }

    pub(crate) fn close_all(&self) {
        self.open.write().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Returns the numbers of all sessions and of read-write sessions.
    pub(crate) fn count(&self) -> (usize, usize) {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        (open.len(), open.values().filter(|session| session.writes).count())
    }
}
