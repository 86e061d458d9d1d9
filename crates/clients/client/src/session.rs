//! The client's login state, which [`crate::login`] changes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use casemate_crypto::Secret;
use casemate_protocol::Role;

use crate::link::{Link, Pending};
use crate::sync::lock;

/// The user who is logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedIn {
    /// The user's name as the cluster stores it.
    pub user: String,
    /// The user's role.
    pub role: Role,
}

/// A login that any connection can resume by ticket.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) number: u64,
    pub(crate) who: LoggedIn,
    pub(crate) ticket: Vec<u8>,
    pub(crate) secret: Arc<Secret>,
    /// Kept for when the ticket expires while idle.
    pub(crate) password: Option<Arc<Secret>>,
    /// Counts password changes, so that a concurrent renewal cannot bring an older ticket back.
    pub(crate) password_changes: u32,
    /// The HSM that checked the password.
    pub(crate) checked_by: usize,
    /// Whether the cluster lets this login be [suspended](crate::suspension).
    pub(crate) may_suspend: bool,
}

/// A [suspended](crate::suspension) login.
pub(crate) struct Suspension {
    pub(crate) hsm: usize,
    pub(crate) since: Instant,
    /// The HSM's confirmation, until a call has read it.
    pub(crate) reply: Option<Pending>,
}

/// A login that one HSM attributed to an earlier incarnation, and that another HSM then served.
#[derive(Default)]
struct Disproved {
    log_in: u64,
    /// Since when no HSM has been serving.
    outage_since: Option<Instant>,
}

/// The client's login.
#[derive(Default)]
pub(crate) struct LogInState {
    pub(crate) session: Mutex<Option<Arc<Session>>>,
    /// The current generation, or 0 without a login.
    pub(crate) number: AtomicU64,
    last_generation: AtomicU64,
    /// The generation that an HSM attributed to an earlier incarnation. A single HSM may be wrong about that.
    pub(crate) refused: AtomicU64,
    disproved: Mutex<Disproved>,
    /// The generation that a restore invalidated. All calls fail until the application logs in again.
    invalidated: AtomicU64,
    /// The ticket that an HSM has last rejected. Such a reply can arrive after another thread has got a new ticket.
    pub(crate) rejected_ticket: Mutex<Vec<u8>>,
    /// Held by the thread that logs in.
    pub(crate) gate: Mutex<()>,
    /// The last login that has ended, without its password. Its ticket accompanies the next logins, so that the cluster
    /// can tell a former password from a guess.
    ended: Mutex<Option<Arc<Session>>>,
    /// The latest generation that has asked for a new object, which may be a session object.
    pub(crate) last_creator: AtomicU64,
    pub(crate) suspension: Mutex<Option<Suspension>>,
}

/// After a reported restore was disproved, the report is believed again only if no HSM serves for this long. The others
/// may be restarting.
const RESTORE_CONFIRMATION_DELAY: Duration = Duration::from_secs(60);

impl LogInState {
    pub(crate) fn session(&self) -> Option<Arc<Session>> {
        lock(&self.session).clone()
    }

    /// Replaces the login of generation `number`, unless it has ended or its password has changed since.
    pub(crate) fn replace(&self, number: u64, session: Session) -> bool {
        let mut current = lock(&self.session);
        let follows = |it: &Arc<Session>| {
            it.number == number && it.password_changes <= session.password_changes
        };
        let is_current = current.as_ref().is_some_and(follows);
        if is_current {
            self.number.store(session.number, Ordering::Release);
            *current = Some(Arc::new(session));
        }
        is_current
    }

    /// Ends the login if it has this generation.
    pub(crate) fn end(&self, number: u64) {
        let mut current = lock(&self.session);
        if let Some(session) = current.take_if(|current| current.number == number) {
            self.remember_ended(&session);
            self.number.store(0, Ordering::Release);
        }
    }

    /// Keeps a ticket that the cluster no longer accepts.
    pub(crate) fn remember_ended(&self, session: &Session) {
        *lock(&self.ended) = Some(Arc::new(Session { password: None, ..session.clone() }));
    }

    pub(crate) fn ended(&self) -> Option<Arc<Session>> {
        lock(&self.ended).clone()
    }

    /// Records that an HSM served this connection's login. That disproves a reported restore, which came from an HSM
    /// left over from another incarnation.
    pub(crate) fn record_success(&self, link: &Link) {
        // Every call comes here, so load before locking.
        let refused = self.refused.load(Ordering::Relaxed);
        if refused != 0 && refused == link.log_in_number() {
            *lock(&self.disproved) = Disproved { log_in: refused, outage_since: None };
            self.refused.store(0, Ordering::Release);
        }
    }

    /// Called when no HSM serves. Invalidates the login, and returns true, if a reported restore is the credible cause.
    pub(crate) fn invalidate_if_restored(&self, unanimous: bool) -> bool {
        let refused = self.refused.load(Ordering::Acquire);
        if refused == 0 || refused != self.number.load(Ordering::Acquire) {
            return false;
        }
        let mut disproved = lock(&self.disproved);
        let confirmed = unanimous
            || disproved.log_in != refused
            || disproved.outage_since.get_or_insert_with(Instant::now).elapsed()
                > RESTORE_CONFIRMATION_DELAY;
        if confirmed {
            self.invalidated.store(refused, Ordering::Release);
        }
        confirmed
    }

    /// Whether a restore invalidated the login. The kept password is not used then: keys may have vanished or returned,
    /// and writes in flight must not be repeated, so the application decides.
    pub(crate) fn is_invalidated(&self) -> bool {
        let invalidated = self.invalidated.load(Ordering::Acquire);
        invalidated != 0 && invalidated == self.number.load(Ordering::Acquire)
    }

    pub(crate) fn next(&self) -> u64 {
        self.last_generation.fetch_add(1, Ordering::Relaxed) + 1
    }
}
