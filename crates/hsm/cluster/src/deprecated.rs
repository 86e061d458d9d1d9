//! The names of earlier releases.

use crate::cluster::Cluster;
use crate::membership::reconfiguration::{Changed, MembershipError, Wanted};
use crate::requests::propagation::Settled;

pub use crate::config::StartMode as Begin;
pub use crate::replica::Validator as Examiner;
pub use crate::runtime::BoxFuture as Later;

impl Cluster {
    /// See [`Self::await_propagation`].
    #[deprecated(since = "0.4.0", note = "use `await_propagation`")]
    pub fn settle(&self, index: u64, done: Settled) {
        self.await_propagation(index, done);
    }

    /// See [`Self::set_members`].
    #[deprecated(since = "0.4.0", note = "use `set_members`")]
    pub fn know_members(&self, members: &[u64]) {
        self.set_members(members);
    }

    /// See [`Self::reconfigure`].
    #[deprecated(since = "0.4.0", note = "use `reconfigure`")]
    pub fn approach(
        &self,
        wanted: Wanted,
        done: impl FnOnce(Result<Option<Changed>, MembershipError>) + Send + 'static,
    ) {
        self.reconfigure(wanted, done);
    }
}
