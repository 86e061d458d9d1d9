//! The logout of a program that may log in again at once, as PKCS#11 programs do that close their last session.
//!
//! The client *suspends* the login: it tells the HSM that checked the password, does not wait, and keeps its connections.
//! That HSM ends the login within a second, unless a login by password on the same HSM resumes it first. Meanwhile the
//! connections to the other HSMs still carry the login, so they are neither used nor maintained.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use casemate_crypto::constant_time_eq;
use casemate_protocol::messages::{Ask, Empty, Request};

use crate::client::Client;
use crate::core::{HSMS_MAX, ReplyVisibility};
use crate::error::ClientError;
use crate::link::Pending;
use crate::session::{Session, Suspension};
use crate::sync::lock;
use crate::task::{Task, WARM_UP};

/// After this long, an HSM has ended a suspended login.
const SUSPENSION_MAX: Duration = Duration::from_secs(1);

/// A request whose reply nobody awaits goes only to a connection that was alive so recently.
const SILENCE_MAX: Duration = Duration::from_secs(1);

impl Client {
    /// Logs out. If the login has created no object, this does not wait, and the cluster revokes the ticket within a
    /// second.
    ///
    /// # Errors
    /// As [`Self::log_out`].
    pub fn log_out_soon(&self) -> Result<(), ClientError> {
        self.suspend_log_in().map_or_else(|| self.log_out(), Ok)
    }

    /// Returns `None` if the login needs a full logout.
    fn suspend_log_in(&self) -> Option<()> {
        let _gate = self.log_in.gate.try_lock().ok()?;
        let session = self.log_in.session().filter(|session| self.may_suspend(session))?;
        let hsm = session.checked_by;

        // A ticket in flight would log the connection in again.
        let maintenance = self.endpoints.get(hsm)?.maintenance.try_lock().ok()?;
        if matches!(maintenance.task, Task::LogIn(..)) {
            return None;
        }

        let now = Instant::now();
        let link = self.link(hsm, now).filter(|link| link.is_alive(SILENCE_MAX))?;
        let request = Request { ask: Some(Ask::SuspendLogIn(Empty {})), ..Request::default() };
        let reply = link.ask_detached(self.next_sequence(), &request).ok();
        let reply = reply.filter(|reply| reply.link().has_sent_all())?;

        *lock(&self.log_in.suspension) = Some(Suspension { hsm, since: now, reply: Some(reply) });
        self.log_in.end(session.number);
        let others = (0..HSMS_MAX).filter(|other| *other != hsm);
        others.for_each(|other| self.hsms.suspend(other, now + WARM_UP));
        Some(())
    }

    /// A resumed login would bring its session objects back. A client without `keep_password` has asked
    /// for the stricter handling of its credentials, so its login ends at once.
    fn may_suspend(&self, session: &Session) -> bool {
        session.may_suspend
            && self.config.keep_password
            && self.is_logged_in()
            && self.hsms.is_ready(session.checked_by)
            && self.log_in.last_creator.load(Ordering::Acquire) < session.number
    }

    /// Makes the connection that suspended the login usable again, once its HSM has logged it out.
    pub(crate) fn await_suspension(&self) {
        if self.log_in_number() != 0 {
            return;
        }
        let mut suspension = lock(&self.log_in.suspension);
        let Some(Suspension { hsm, reply, .. }) = suspension.as_mut() else { return };
        let Some(mut reply) = reply.take() else { return };

        if self.is_confirmed(&mut reply) {
            reply.link().clear_login();
        } else {
            reply.link().close();
            self.hsms.suspend(*hsm, Instant::now());
        }
    }

    fn is_confirmed(&self, pending: &mut Pending) -> bool {
        let link = Arc::clone(pending.link());
        let reply = pending.wait(Instant::now() + SUSPENSION_MAX).and_then(Result::ok);
        reply.is_some_and(|reply| self.read(&link, reply, ReplyVisibility::Nothing).is_ok())
    }

    /// Whether the login may yet resume, so that the connections which carry it must be left alone.
    pub(crate) fn is_suspended(&self, now: Instant) -> bool {
        // The lock is held while a thread awaits the HSM's reply.
        self.log_in_number() == 0
            && self.log_in.suspension.try_lock().map_or(true, |suspension| {
                suspension.as_ref().is_some_and(|it| now < it.since + SUSPENSION_MAX)
            })
    }

    /// Ends the suspension after a login by password. Returns the suspended login's generation if the HSM has resumed
    /// that login, as its `secret` shows.
    pub(crate) fn resumed_generation(&self, secret: &[u8]) -> Option<u64> {
        lock(&self.log_in.suspension).take()?;
        let ended = self.log_in.ended()?;
        constant_time_eq(secret, ended.secret.expose()).then_some(ended.number)
    }
}
