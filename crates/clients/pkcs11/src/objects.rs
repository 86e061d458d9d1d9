//! Object handles, and a cache that lets the `Init` functions work without a round trip.
//!
//! A token object's handle maps to its reference in the cluster. A session object is stored here.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use casemate_sdk::{KeyInfo, Object};
use cryptoki_sys as ck;

use crate::code::{Code, Result};
use crate::handles::Counter;
use crate::token_handles::TokenHandles;

struct SessionObject {
    session: ck::CK_SESSION_HANDLE,
    login_generation: u64,
    object: Object,
}

/// Marks the handles of session objects; references never grow this large.
const SESSION_OBJECT: ck::CK_OBJECT_HANDLE = 1 << (ck::CK_OBJECT_HANDLE::BITS - 1);

const CACHED_KEYS_MAX: usize = 16_384;

/// The objects that an application knows.
#[derive(Default)]
pub(crate) struct Objects {
    session: RwLock<BTreeMap<ck::CK_OBJECT_HANDLE, SessionObject>>,
    key_info: RwLock<BTreeMap<ck::CK_OBJECT_HANDLE, KeyInfo>>,
    counter: Counter,
    pub(crate) token: TokenHandles,
}

impl Objects {
    /// Resolves a handle, or fails with `invalid`.
    pub(crate) fn get(&self, handle: ck::CK_OBJECT_HANDLE, invalid: Code) -> Result<Object> {
        if handle == ck::CK_INVALID_HANDLE {
            return Err(invalid);
        }
        if !Self::is_session_object(handle) {
            return self.token.object(handle).ok_or(invalid);
        }
        let all = self.session.read().unwrap_or_else(PoisonError::into_inner);
        let object = all.get(&handle).map(|entry| entry.object.clone());
        drop(all);
        object.ok_or_else(|| {
            invalid.because("the session object was destroyed, or its session or login has ended")
        })
    }

    pub(crate) const fn is_session_object(handle: ck::CK_OBJECT_HANDLE) -> bool {
        handle & SESSION_OBJECT != 0
    }

    /// Assigns a handle. A session object lives until its session or its login ends.
    pub(crate) fn insert(
        &self,
        session: ck::CK_SESSION_HANDLE,
        login_generation: u64,
        object: Object,
    ) -> ck::CK_OBJECT_HANDLE {
        if let Some(handle) = self.token.handle(&object) {
            return handle;
        }
        let mut all = self.session.write().unwrap_or_else(PoisonError::into_inner);
        let handle =
            SESSION_OBJECT | self.counter.next(|it| all.contains_key(&(SESSION_OBJECT | it)));
        all.insert(handle, SessionObject { session, login_generation, object });
        handle
    }

    /// Records that an object's attributes changed.
    pub(crate) fn update(&self, handle: ck::CK_OBJECT_HANDLE, object: Object) -> Result<()> {
        if Self::is_session_object(handle) {
            let mut all = self.session.write().unwrap_or_else(PoisonError::into_inner);
            all.get_mut(&handle).ok_or(Code::OBJECT_HANDLE_INVALID)?.object = object;
        }
        self.uncache(handle);
        Ok(())
    }

    pub(crate) fn forget(&self, handle: ck::CK_OBJECT_HANDLE) {
        self.session.write().unwrap_or_else(PoisonError::into_inner).remove(&handle);
        self.token.forget(handle);
        self.uncache(handle);
    }

    /// Forgets the objects of a closed session.
    pub(crate) fn forget_session(&self, session: ck::CK_SESSION_HANDLE) {
        let mut all = self.session.write().unwrap_or_else(PoisonError::into_inner);
        for (handle, _) in all.extract_if(.., |_, entry| entry.session == session) {
            self.uncache(handle);
        }
    }

    /// Forgets what earlier logins created or saw. `current` is read under the lock, so that no
    /// object of a newer login is lost.
    pub(crate) fn forget_other_logins(&self, current: impl FnOnce() -> u64) {
        let mut all = self.session.write().unwrap_or_else(PoisonError::into_inner);
        let current = current();
        all.retain(|_, entry| current != 0 && entry.login_generation == current);
        self.key_info.write().unwrap_or_else(PoisonError::into_inner).clear();
    }

    pub(crate) fn forget_all(&self) {
        self.forget_other_logins(|| 0);
    }

    /// Returns the session objects that match.
    pub(crate) fn matching(
        &self,
        matches: impl Fn(&Object) -> bool,
    ) -> Vec<(ck::CK_OBJECT_HANDLE, Object)> {
        let all = self.session.read().unwrap_or_else(PoisonError::into_inner);
        let matching = all.iter().filter(|(_, entry)| matches(&entry.object));
        matching.map(|(handle, entry)| (*handle, entry.object.clone())).collect()
    }

    pub(crate) fn cached(&self, handle: ck::CK_OBJECT_HANDLE) -> Option<KeyInfo> {
        self.key_info.read().unwrap_or_else(PoisonError::into_inner).get(&handle).copied()
    }

    pub(crate) fn cache(&self, handle: ck::CK_OBJECT_HANDLE, info: KeyInfo) {
        let mut cache = self.key_info.write().unwrap_or_else(PoisonError::into_inner);
        if cache.len() >= CACHED_KEYS_MAX {
            cache.clear();
        }
        cache.insert(handle, info);
    }

    pub(crate) fn uncache(&self, handle: ck::CK_OBJECT_HANDLE) {
        self.key_info.write().unwrap_or_else(PoisonError::into_inner).remove(&handle);
    }
}
