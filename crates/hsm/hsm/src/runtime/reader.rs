//! A cheap, lock-free handle on the published state. Higher layers add their own methods to it.

use std::sync::Arc;

use casemate_protocol::identity::LogIndex;
use casemate_protocol::messages::Lifecycle;

use super::activity::Activity;
use super::contact::Contact;
use super::daemon_status::DaemonStatus;
use super::identity::ThisHsm;
use super::login_attempts::Attempts;
use super::shared::Shared;
use super::state_hash::StateHashCache;
use crate::entropy::{Entropy, Time};
use crate::limits;
use crate::sealing::keyring::Keyring;
use crate::state::State;
use crate::state::members::MemberAddress;
use crate::state::objects::key::OpenKeys;

/// The read side of the module, which serves requests. Cloning increments a reference count.
#[derive(Clone)]
pub struct Reader(Arc<Shared>);

impl Reader {
    pub(crate) const fn new(shared: Arc<Shared>) -> Self {
        Self(shared)
    }

    /// Returns the published state.
    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.shared().state.load().state)
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.0
    }

    pub(crate) fn keyring(&self) -> Arc<Keyring> {
        self.shared().keyring()
    }

    pub(crate) fn entropy(&self) -> &dyn Entropy {
        self.shared().entropy.as_ref()
    }

    pub(crate) fn attempts(&self) -> &Attempts {
        &self.shared().attempts
    }

    pub(crate) fn last_hash(&self) -> &StateHashCache {
        &self.shared().last_hash
    }

    pub(crate) fn open_keys(&self) -> &OpenKeys {
        &self.shared().open_keys
    }

    /// Wipes the session keys that were not used since the previous call, and the keys of abandoned backups.
    pub fn wipe_idle_keys(&self, now: Time) {
        self.open_keys().close_idle_sessions();
        self.shared().backups.drop_idle(now, limits::BACKUP_ABANDONED_MS);
    }

    /// Returns this HSM's identity and addresses.
    #[must_use]
    pub fn this(&self) -> &ThisHsm {
        &self.shared().this
    }

    /// Updates the daemon's part of the status.
    pub fn observe(&self, daemon_status: DaemonStatus) {
        self.shared().daemon_status.store(Arc::new(daemon_status));
    }

    /// Returns the connection and request counters, which the daemon updates.
    #[must_use]
    pub fn activity(&self) -> &Activity {
        &self.shared().activity
    }

    pub(crate) fn daemon_status(&self) -> Arc<DaemonStatus> {
        self.shared().daemon_status.load_full()
    }

    /// Returns the cluster's lifecycle state; `None` before the first entry is applied.
    #[must_use]
    pub fn lifecycle(&self) -> Option<Lifecycle> {
        self.state().cluster.as_ref().map(|cluster| cluster.lifecycle)
    }

    /// Whether the cluster is under attested custody.
    #[must_use]
    pub fn is_attested(&self) -> bool {
        self.state().custody.is_some()
    }

    /// Whether this is a development cluster on one machine.
    #[must_use]
    pub fn is_dev(&self) -> bool {
        self.state().settings().dev
    }

    /// Returns the index of the published state.
    #[must_use]
    pub fn index(&self) -> LogIndex {
        self.shared().state.load().state.index
    }

    /// Returns the published state's index token. A reply carries it unless the connection already has it.
    #[must_use]
    pub fn index_token(&self) -> Vec<u8> {
        self.shared().state.load().token.clone()
    }

    /// Returns the module's part of a server hello. The daemon fills in the protocol version and connection count.
    #[must_use]
    pub fn hello(&self, nonce: [u8; 32]) -> casemate_protocol::messages::ServerHello {
        let state = self.state();
        let secrets = self.shared().secrets();
        casemate_protocol::messages::ServerHello {
            cluster: secrets.cluster().as_bytes().to_vec(),
            incarnation: secrets.incarnation().as_bytes().to_vec(),
            hsm: secrets.hsm().as_bytes().to_vec(),
            lifecycle: self.lifecycle().map_or(0, |lifecycle| lifecycle as u32),
            index: state.index.0,
            head: state.head.to_vec(),
            nonce: nonce.to_vec(),
            ..Default::default()
        }
    }

    /// Returns the latest time of any applied command.
    #[must_use]
    pub fn applied_time(&self) -> Time {
        self.shared().state.load().state.time
    }
}

impl Reader {
    /// Registers the callback that reports contact with the majority. Without one the HSM is always in contact, as the
    /// only member of a cluster is.
    pub fn ask_contact(&self, ask: impl Fn() -> Contact + Send + Sync + 'static) {
        // Only the first registration, at startup, takes effect.
        let _first = self.shared().contact.set(Box::new(ask)).is_ok();
    }

    /// Registers the callback that tells whether a cluster of only the given members would have a majority that can
    /// write now. It runs in the thread pool before a removal, and may block. Without one, no removal is refused.
    pub fn ask_majority(&self, ask: impl Fn(Vec<MemberAddress>) -> bool + Send + Sync + 'static) {
        let _first = self.shared().write_check.set(Arc::new(ask)).is_ok();
    }

    /// Returns whether this HSM is in contact with the majority now.
    #[must_use]
    pub fn contact(&self) -> Contact {
        self.shared().contact.get().map_or(Contact::Held, |ask| ask())
    }

    /// Maps Raft node ids to HSM ids for a reply, skipping removed members.
    #[must_use]
    pub fn name_hsms(&self, nodes: &[u64]) -> Vec<Vec<u8>> {
        let state = self.state();
        let named = state.members.iter().filter(|hsm| nodes.contains(&hsm.node));
        named.map(|hsm| hsm.id.as_bytes().to_vec()).collect()
    }
}
