//! The quorum approvals that each thread attaches to its calls.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, ThreadId};

use casemate_protocol::messages::{Approval, TokenRequest};

use crate::sync::lock;

struct Scope {
    thread: ThreadId,
    approvals: Vec<Approval>,
    needed: Option<TokenRequest>,
}

/// The open scopes, innermost last.
#[derive(Default)]
pub(crate) struct Scopes {
    /// Lets calls skip the lock while there is none.
    count: AtomicUsize,
    open: Mutex<Vec<Scope>>,
}

/// Closes its scope, also on a panic.
struct Closing<'a>(&'a Scopes);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        let mut open = lock(&self.0.open);
        if let Some(innermost) = open.iter().rposition(|it| it.thread == thread::current().id()) {
            open.remove(innermost);
        }
        self.0.count.store(open.len(), Ordering::Relaxed);
    }
}

impl Scopes {
    /// Runs `work` in a new scope, and returns the token that a refusal in it asked for.
    pub(crate) fn with<T>(
        &self,
        approvals: Vec<Approval>,
        work: impl FnOnce() -> T,
    ) -> (T, Option<TokenRequest>) {
        let mut open = lock(&self.open);
        open.push(Scope { thread: thread::current().id(), approvals, needed: None });
        self.count.store(open.len(), Ordering::Relaxed);
        drop(open);
        let _closing = Closing(self);
        (work(), self.innermost(|scope| scope.needed.take()).flatten())
    }

    fn innermost<T>(&self, read: impl FnOnce(&mut Scope) -> T) -> Option<T> {
        if self.count.load(Ordering::Relaxed) == 0 {
            return None;
        }
        lock(&self.open).iter_mut().rfind(|it| it.thread == thread::current().id()).map(read)
    }

    pub(crate) fn approvals(&self) -> Vec<Approval> {
        self.innermost(|scope| scope.approvals.clone()).unwrap_or_default()
    }

    pub(crate) fn note_needed(&self, needed: &TokenRequest) {
        self.innermost(|scope| scope.needed = Some(needed.clone()));
    }
}
