//! The invariants that are checked after every step.
//!
//! - No two HSMs apply different commands at one index (state machine safety: Ongaro, 2014, figure 3.2), and none skips
//!   or repeats an index.
//! - At each index, all have the same hash chain head and the same state.
//! - An HSM never returns to a term below one that it has announced, even after a crash.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use casemate_cluster::{Replica, ReplicaError, Snapshot, Validator};
use casemate_hsm::Applier;

use crate::server::Server;

#[derive(Default)]
struct State {
    /// A hash of the first command applied at each index.
    applied: BTreeMap<u64, u64>,
    /// The first head and state hash seen at each index.
    seen: BTreeMap<u64, (Vec<u8>, Option<Vec<u8>>)>,
    terms: BTreeMap<u64, u64>,
    violation: Option<String>,
}

/// One seed's invariants. Clones share their state.
#[derive(Clone, Default)]
pub struct Invariants(Arc<Mutex<State>>);

impl Invariants {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the first violation.
    #[must_use]
    pub fn violation(&self) -> Option<String> {
        self.state().violation.take()
    }

    fn applied(&self, node: u64, index: u64, before: u64, entry: &[u8]) {
        let mut hasher = DefaultHasher::new();
        entry.hash(&mut hasher);
        let print = hasher.finish();
        let mut state = self.state();
        let first = *state.applied.entry(index).or_insert(print);
        let wrong = if first != print {
            format!("state machine safety: hsm {node} applies another command at {index}")
        } else if index != before + 1 {
            format!("order: hsm {node} applies {index} after {before}")
        } else {
            return;
        };
        state.violation.get_or_insert(wrong);
    }

    fn published(&self, node: u64, server: &Server) {
        let hello = server.reader().hello([0; 32]);
        let hash = server.status().map(|status| status.state_hash);
        let mut state = self.state();
        let now = (hello.head, hash);
        let first = state.seen.entry(hello.index).or_insert_with(|| now.clone());
        if *first != now {
            let what = if first.0 == now.0 { "state" } else { "head" };
            let index = hello.index;
            let wrong = format!("hsm {node} has another {what} at {index}");
            state.violation.get_or_insert(wrong);
        }
    }

    /// Records that an HSM announced a term to a peer.
    pub fn record_term(&self, node: u64, term: u64) {
        let mut state = self.state();
        let known = state.terms.entry(node).or_default();
        *known = term.max(*known);
    }

    /// Checks the term with which an HSM restarts.
    pub fn check_restart_term(&self, node: u64, term: u64) {
        let mut state = self.state();
        let announced = state.terms.get(&node).copied().unwrap_or(0);
        if term < announced {
            let wrong =
                format!("votes: hsm {node} restarts in term {term} after announcing {announced}");
            state.violation.get_or_insert(wrong);
        }
    }
}

/// A replica that checks the invariants.
pub struct Watched {
    applier: Applier,
    server: Arc<Server>,
    node: u64,
    invariants: Invariants,
}

impl Watched {
    /// Wraps an HSM's applier.
    #[must_use]
    pub const fn new(
        applier: Applier,
        server: Arc<Server>,
        node: u64,
        invariants: Invariants,
    ) -> Self {
        Self { applier, server, node, invariants }
    }
}

impl Replica for Watched {
    fn apply(&mut self, index: u64, entry: &[u8]) -> Result<Vec<u8>, ReplicaError> {
        self.invariants.applied(self.node, index, self.applier.index(), entry);
        Replica::apply(&mut self.applier, index, entry)
    }

    fn index(&self) -> u64 {
        self.applier.index()
    }

    fn head(&self) -> [u8; 32] {
        Replica::head(&self.applier)
    }

    fn met_newer(&self) -> bool {
        Replica::met_newer(&self.applier)
    }

    fn format(&self) -> u32 {
        Replica::format(&self.applier)
    }

    fn publish(&mut self) {
        self.applier.publish();
        self.invariants.published(self.node, &self.server);
    }

    fn snapshot(&self) -> Snapshot {
        Replica::snapshot(&self.applier)
    }

    fn install(
        &mut self,
        chunks: &mut dyn Iterator<Item = io::Result<Vec<u8>>>,
    ) -> Result<(), ReplicaError> {
        Replica::install(&mut self.applier, chunks)
    }

    fn examiner(&self) -> Arc<dyn Validator> {
        Replica::examiner(&self.applier)
    }
}
