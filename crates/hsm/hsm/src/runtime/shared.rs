//! What the reader and the applier share: the published state, the current secrets, and unreplicated memory.

use std::sync::{Arc, Mutex, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};

use super::activity::Activity;
use super::attester::Attester;
use super::backups::BackupStreams;
use super::contact::AskContact;
use super::daemon_status::DaemonStatus;
use super::identity::ThisHsm;
use super::key_use_counts::KeyUseCounts;
use super::login_attempts::Attempts;
use super::pending_hsms::Pending;
use super::pending_revocations::{PendingLogouts, PendingObjects};
use super::recent_logins::RecentLogins;
use super::self_tests::SelfTests;
use super::session_ids::SessionIds;
use super::state_hash::StateHashCache;
use super::usage_reports::Reporting;
use crate::entropy::Entropy;
use crate::sealing::index_token;
use crate::sealing::keyring::Keyring;
use crate::sealing::secrets::Secrets;
use crate::state::State;
use crate::state::masking::Renewed;
use crate::state::members::MemberAddress;
use crate::state::objects::gcm_usage::UnreportedGcmKeys;
use crate::state::objects::key::OpenKeys;

pub(crate) struct Shared {
    pub(crate) state: ArcSwap<Published>,
    /// A masking key from entries that are validated but not yet applied. This key only unseals the
    /// entries that follow the rotation, and never seals anything.
    pub(crate) unapplied_keys: ArcSwapOption<Renewed>,
    /// The secrets that a proposed activation will introduce.
    activation: OnceLock<Renewed>,
    pub(crate) this: ThisHsm,
    pub(crate) entropy: Box<dyn Entropy>,
    pub(crate) attempts: Attempts,
    pub(crate) recent_logins: RecentLogins,
    pub(crate) session_ids: SessionIds,
    pub(crate) discarded_objects: PendingObjects,
    pub(crate) suspended_log_ins: PendingLogouts,
    pub(crate) joining: Pending,
    pub(crate) open_keys: OpenKeys,
    pub(crate) last_hash: StateHashCache,
    pub(crate) daemon_status: ArcSwap<DaemonStatus>,
    pub(crate) activity: Activity,
    pub(crate) key_use_counts: KeyUseCounts,
    pub(crate) unreported_gcm_keys: UnreportedGcmKeys,
    pub(crate) reporting: Reporting,
    pub(crate) backups: BackupStreams,
    pub(crate) self_tests: SelfTests,
    pub(crate) contact: OnceLock<Box<AskContact>>,
    pub(crate) log_end: OnceLock<Box<StateAtLogEnd>>,
    pub(crate) write_check: OnceLock<Arc<WriteCheck>>,
    pub(crate) attester: OnceLock<Arc<dyn Attester>>,
    /// Held while the device answers a user's challenge, so that such challenges occupy only one thread.
    pub(crate) challenged: Mutex<()>,
}

/// Returns the state after all entries in this HSM's log, and how many of them are not applied yet.
pub(crate) type StateAtLogEnd = dyn Fn(&Arc<Shared>) -> (Arc<Published>, u64) + Send + Sync;

/// Returns whether a cluster of only these members would have a majority that can write now.
pub(crate) type WriteCheck = dyn Fn(Vec<MemberAddress>) -> bool + Send + Sync;

/// A state with its index token and the keys as of that index. They are published together, so that
/// a reader has the keys that this state needs, and so that an HSM that is still a member in this
/// state is never handed later keys.
pub(crate) struct Published {
    pub(crate) state: Arc<State>,
    pub(crate) token: Vec<u8>,
    pub(crate) keyring: Arc<Keyring>,
    pub(crate) secrets: Arc<Secrets>,
}

impl Shared {
    pub(crate) fn new(secrets: Secrets, this: ThisHsm, entropy: Box<dyn Entropy>) -> Arc<Self> {
        let keyring = Arc::new(Keyring::new(&secrets));
        let state = Arc::default();
        let token = Vec::new();
        let secrets = Arc::new(secrets);

        Arc::new(Self {
            state: ArcSwap::from_pointee(Published { state, token, keyring, secrets }),
            unapplied_keys: ArcSwapOption::empty(),
            activation: OnceLock::new(),
            this,
            entropy,
            attempts: Attempts::default(),
            recent_logins: RecentLogins::default(),
            session_ids: SessionIds::default(),
            discarded_objects: PendingObjects::default(),
            suspended_log_ins: PendingLogouts::default(),
            joining: Pending::default(),
            open_keys: OpenKeys::default(),
            last_hash: StateHashCache::default(),
            daemon_status: ArcSwap::from_pointee(DaemonStatus::default()),
            activity: Activity::default(),
            key_use_counts: KeyUseCounts::default(),
            unreported_gcm_keys: UnreportedGcmKeys::default(),
            reporting: Reporting::default(),
            backups: BackupStreams::default(),
            self_tests: SelfTests::default(),
            contact: OnceLock::new(),
            log_end: OnceLock::new(),
            write_check: OnceLock::new(),
            attester: OnceLock::new(),
            challenged: Mutex::default(),
        })
    }

    pub(crate) fn keyring(&self) -> Arc<Keyring> {
        Arc::clone(&self.state.load().keyring)
    }

    pub(crate) fn secrets(&self) -> Arc<Secrets> {
        Arc::clone(&self.state.load().secrets)
    }

    /// Generates the secrets for activation. Every attempt gets the same ones, so that the stored secrets unseal
    /// whichever attempt commits.
    pub(crate) fn begin_activation(&self) -> &Renewed {
        self.activation.get_or_init(|| {
            let secrets = Arc::new(self.secrets().for_activation());
            Renewed { keyring: Arc::new(Keyring::new(&secrets)), secrets }
        })
    }

    /// Returns the secrets for activation, if this HSM proposed one.
    pub(crate) fn activation(&self) -> Option<&Renewed> {
        self.activation.get()
    }

    /// Replaces the secrets in use.
    #[cfg(test)]
    pub(crate) fn use_secrets(&self, secrets: Secrets) {
        let keyring = Arc::new(Keyring::new(&secrets));
        let secrets = Arc::new(secrets);
        self.state.rcu(|published| Published {
            state: Arc::clone(&published.state),
            token: published.token.clone(),
            keyring: Arc::clone(&keyring),
            secrets: Arc::clone(&secrets),
        });
    }

    /// Publishes a state, together with the new keys if the masking key was rotated.
    pub(crate) fn publish(&self, state: State, renewed: Option<Renewed>) {
        let state = Arc::new(state);
        self.state.rcu(|published| {
            let (secrets, keyring) = match &renewed {
                Some(renewed) => (Arc::clone(&renewed.secrets), Arc::clone(&renewed.keyring)),
                None => (Arc::clone(&published.secrets), Arc::clone(&published.keyring)),
            };
            let token =
                index_token::make(&keyring, secrets.incarnation(), state.index, &state.head);
            Published { state: Arc::clone(&state), token, keyring, secrets }
        });
    }
}
