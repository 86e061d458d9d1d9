//! The revocations that this HSM has acknowledged, and has yet to commit ([`crate::handlers::deferred_revocations`]).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use casemate_protocol::identity::{ClientInstance, LogInId};

use crate::commands::discarded_objects::SessionObjectId;
use crate::entropy::Time;
use crate::limits;
use crate::state::login::LogIn;

/// How far a revocation has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// A login that may still resume, and the time of its suspension.
    Suspended(Time),
    /// It must be proposed, for the first time or again.
    Due,
    /// A proposal is in flight.
    Proposed,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Destroyed session objects.
#[derive(Default)]
pub(crate) struct PendingObjects(Mutex<BTreeMap<SessionObjectId, Stage>>);

impl PendingObjects {
    /// Returns false if too many revocations are pending.
    pub(crate) fn insert(&self, object: SessionObjectId) -> bool {
        let mut pending = lock(&self.0);
        let has_space = pending.len() < limits::DISCARDED_OBJECTS_MAX;
        if has_space {
            pending.entry(object).or_insert(Stage::Due);
        }
        has_space
    }

    pub(crate) fn contains(&self, object: SessionObjectId) -> bool {
        lock(&self.0).contains_key(&object)
    }

    /// Drops the objects that `is_revoked` already, and returns those to propose now.
    pub(crate) fn take_due(
        &self,
        is_revoked: impl Fn(SessionObjectId) -> bool,
    ) -> Vec<SessionObjectId> {
        let mut due = Vec::new();
        lock(&self.0).retain(|&object, stage| {
            if is_revoked(object) {
                return false;
            }
            if std::mem::replace(stage, Stage::Proposed) == Stage::Due {
                due.push(object);
            }
            true
        });
        due
    }

    /// Records the end of a proposal. Unless it `is_committed`, its objects are proposed again.
    pub(crate) fn end_proposal(&self, objects: &[SessionObjectId], is_committed: bool) {
        let mut pending = lock(&self.0);
        for object in objects {
            if is_committed {
                pending.remove(object);
            } else if let Some(stage) = pending.get_mut(object) {
                *stage = Stage::Due;
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }
}

type LogIns = BTreeMap<(ClientInstance, LogInId), (Arc<LogIn>, Stage)>;

/// Logins that their clients have suspended.
#[derive(Default)]
pub(crate) struct PendingLogouts(Mutex<LogIns>);

impl PendingLogouts {
    /// Returns false if too many logouts are pending. A second request does not extend a suspension.
    pub(crate) fn insert(&self, log_in: &Arc<LogIn>, now: Time) -> bool {
        let mut pending = lock(&self.0);
        let has_space = pending.len() < limits::SUSPENDED_LOG_INS_MAX;
        if has_space {
            let suspended = || (Arc::clone(log_in), Stage::Suspended(now));
            pending.entry((log_in.client, log_in.id)).or_insert_with(suspended);
        }
        has_space
    }

    /// Cancels the logout of a client's suspended login that `fits`, and returns that login.
    pub(crate) fn resume(
        &self,
        client: ClientInstance,
        now: Time,
        fits: impl Fn(&LogIn) -> bool,
    ) -> Option<Arc<LogIn>> {
        let own = (client, LogInId::from_bytes([0; 16]))..=(client, LogInId::from_bytes([255; 16]));
        let mut pending = lock(&self.0);
        let resumed = pending
            .extract_if(own, |_, (log_in, stage)| may_resume(*stage, now) && fits(log_in))
            .next();
        resumed.map(|(_, (log_in, _))| log_in)
    }

    /// Returns the logins whose logout must be proposed now. They can no longer resume.
    pub(crate) fn take_due(&self, now: Time) -> Vec<Arc<LogIn>> {
        let mut due = Vec::new();
        for (log_in, stage) in lock(&self.0).values_mut() {
            if *stage != Stage::Proposed && !may_resume(*stage, now) {
                *stage = Stage::Proposed;
                due.push(Arc::clone(log_in));
            }
        }
        due
    }

    /// Ends all suspensions, so that their logouts are due.
    pub(crate) fn end_suspensions(&self) {
        for (_, stage) in lock(&self.0).values_mut() {
            if matches!(stage, Stage::Suspended(_)) {
                *stage = Stage::Due;
            }
        }
    }

    /// Records the end of a proposal. Unless its result `is_final`, the logout is proposed again.
    pub(crate) fn end_proposal(&self, log_in: &LogIn, is_final: bool) {
        let key = (log_in.client, log_in.id);
        let mut pending = lock(&self.0);
        if is_final {
            pending.remove(&key);
        } else if let Some((_, stage)) = pending.get_mut(&key) {
            *stage = Stage::Due;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }
}

/// Whether a login may still resume. A clock that was set back ends the suspension too.
const fn may_resume(stage: Stage, now: Time) -> bool {
    matches!(stage, Stage::Suspended(since) if now.0.abs_diff(since.0) < limits::SUSPENDED_LOG_IN_MS)
}
