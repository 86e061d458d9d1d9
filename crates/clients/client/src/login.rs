//! Login: once by password, on each connection by ticket, and by password again if the ticket expired while idle. The
//! cluster then continues the same login if it can, so that session keys stay valid.
//!
//! Each login has a generation number, and a connection carries requests only while it has the current one.
//! [Maintenance](crate::maintenance) presents the ticket, ahead of need where it can. A thread that logs in holds the
//! gate, so that two logins do not keep replacing each other, and a wrong password is tried once instead of once per
//! connection.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, TryLockError};
use std::time::{Duration, Instant};

use casemate_crypto::{Hash, Secret, Wiped, constant_time_eq, hmac, random};
use casemate_protocol::messages::{
    Answer, Ask, ChangePassword, ContinueLogIn, Empty, LogIn, LoggedIn as WireLoggedIn, Request,
    UseTicket,
};
use casemate_protocol::{Error, Role, statements};

use crate::calls::Answered;
use crate::client::{Client, invalid_reply, wipe_password};
use crate::core::{HSMS_MAX, ReplyVisibility};
use crate::error::{AttemptError, ClientError};
use crate::link::{Link, Pending};
use crate::maintenance::{TIMEOUT, is_final};
use crate::session::{LoggedIn, Session};
use crate::sync::lock;

const ENDED: AttemptError = AttemptError::Refused(Error::TicketInvalid);

/// Locks with a deadline, because the holder may be waiting for an HSM.
fn lock_by<T>(mutex: &Mutex<T>, deadline: Instant) -> Option<MutexGuard<'_, T>> {
    loop {
        match mutex.try_lock() {
            Ok(guard) => return Some(guard),
            Err(TryLockError::Poisoned(poisoned)) => return Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) if Instant::now() >= deadline => return None,
            Err(TryLockError::WouldBlock) => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}

/// Returns the login's ticket, with the proof that is valid on this connection.
fn prove_ticket(link: &Link, session: &Session) -> UseTicket {
    let mut nonce = [0; 32];
    random::fill(&mut nonce);
    let message = statements::ticket_proof(link.exporter(), &nonce);
    let proof = hmac::sign(Hash::Sha256, session.secret.expose(), &[&message]);
    UseTicket {
        ticket: session.ticket.clone(),
        nonce: nonce.to_vec(),
        proof: proof.as_ref().to_vec(),
    }
}

impl Client {
    /// Presents the ticket on a connection, without waiting for the reply.
    pub(crate) fn present_ticket(
        &self,
        link: &Arc<Link>,
        session: &Session,
    ) -> Result<Pending, AttemptError> {
        let ask = Ask::UseTicket(prove_ticket(link, session));
        let request = Request { ask: Some(ask), ..Request::default() };
        Arc::clone(link).ask_detached(self.next_sequence(), &request)
    }

    /// Processes the reply to a ticket. On success the connection carries the login.
    pub(crate) fn finish_ticket_login(
        &self,
        link: &Link,
        session: &Session,
        reply: Wiped,
    ) -> Result<(), AttemptError> {
        match self.read(link, reply, ReplyVisibility::Nothing) {
            Ok(Answer::LoggedIn(answer)) => self.renew(link, session, session.number, answer),
            Ok(_) => Err(invalid_reply(link)),
            Err(error) => {
                if matches!(error, AttemptError::Refused(Error::ClusterRestored)) {
                    self.log_in.refused.store(session.number, Ordering::Release);
                }
                if matches!(error, AttemptError::Refused(Error::TicketInvalid)) {
                    lock(&self.log_in.rejected_ticket).clone_from(&session.ticket);
                }
                // The connection's login has ended, so the connection is useless. After other errors, such as a busy
                // HSM, the renewal is retried.
                let ended = matches!(
                    error,
                    AttemptError::Refused(Error::TicketInvalid | Error::ClusterRestored)
                );
                if ended && link.log_in_number() != 0 {
                    link.close();
                }
                Err(error)
            }
        }
    }

    /// Stores the ticket that an HSM renewed.
    fn renew(
        &self,
        link: &Link,
        before: &Session,
        number: u64,
        answer: WireLoggedIn,
    ) -> Result<(), AttemptError> {
        let renew = renewal(&answer);
        let renewed = Session {
            number,
            may_suspend: answer.may_suspend,
            ticket: answer.ticket,
            secret: Arc::new(Secret::from_vec(answer.secret)),
            ..before.clone()
        };
        if !self.log_in.replace(before.number, renewed) && self.log_in_number() != number {
            link.close();
            let (address, cause) = (link.address().to_owned(), "logged out".to_owned());
            return Err(AttemptError::Unreachable { address, cause });
        }
        link.set_login(number, renew);
        Ok(())
    }

    /// Logs in with the kept password after the ticket expired while idle, so that a server without visitors overnight
    /// serves the first one in the morning. A rejected password ends the login.
    pub(crate) fn log_in_again(&self, deadline: Instant) -> Result<(), AttemptError> {
        if !self.is_logged_in() {
            return Ok(());
        }
        let Some(_gate) = lock_by(&self.log_in.gate, deadline) else { return Ok(()) };
        let session = self.log_in.session().filter(|_| !self.hsms.is_any_ready());
        // Another thread may have logged in already.
        let session = session.filter(|it| it.ticket == *lock(&self.log_in.rejected_ticket));
        let Some(session) = session else { return Ok(()) };
        let now = Instant::now();
        // The connections that rejected the ticket are open and have no login.
        let anonymous = self.endpoints.iter().enumerate().filter_map(|(hsm, endpoint)| {
            let (link, _) = endpoint.link(0, 0, 0, now)?;
            Some((hsm, endpoint, link))
        });
        for (hsm, endpoint, link) in anonymous.take_while(|_| Instant::now() < deadline) {
            let password = session.password.as_ref().map(|it| str::from_utf8(it.expose()));
            let Some(Ok(password)) = password else {
                self.log_in.end(session.number);
                return Err(ENDED);
            };
            match self.continue_on(&link, &session, password, deadline) {
                Ok(Answer::LoggedIn(answer)) => {
                    let continued = constant_time_eq(&answer.secret, session.secret.expose());
                    let number = if continued { session.number } else { self.log_in.next() };
                    self.renew(&link, &session, number, answer)?;
                    tracing::info!(
                        session_keys = if continued { "kept" } else { "lost" },
                        "logged in again with the password: the ticket expired while idle"
                    );
                    endpoint.mark_healthy();
                    self.hsms.mark_ready(hsm, Instant::now());
                    return Ok(());
                }
                Err(AttemptError::Refused(
                    Error::PasswordIncorrect | Error::UserLocked | Error::MfaRequired,
                )) => {
                    self.log_in.end(session.number);
                    return Err(ENDED);
                }
                Err(AttemptError::Refused(Error::LogInDelayed(ms))) => {
                    let left = deadline.saturating_duration_since(Instant::now());
                    std::thread::sleep(Duration::from_millis(ms.max(1)).min(left));
                    return Ok(());
                }
                // Another thread has presented a newer ticket on this connection, and will read the reply.
                Err(AttemptError::Refused(Error::AlreadyLoggedIn)) => return Ok(()),
                Err(error) if is_final(&error) => return Err(error),
                // Try the next connection.
                _ => link.close(),
            }
        }
        Ok(())
    }

    /// Sends a login by password. Many may be queued at the HSM, so this gives up only if health checks go unanswered
    /// too.
    fn log_in_on(
        &self,
        link: &Arc<Link>,
        ask: Ask,
        deadline: Instant,
    ) -> Result<Answer, AttemptError> {
        let mut request = Request { ask: Some(ask), ..Request::default() };
        let pending = Arc::clone(link).ask(self.next_sequence(), &request, deadline);
        wipe_password(&mut request);
        let mut pending = pending?;
        loop {
            let asked = Instant::now();
            let _health_check = self.send_health_check(link)?;
            if let Some(reply) = pending.wait(deadline.min(asked + TIMEOUT)) {
                return self.read(link, reply?, ReplyVisibility::State);
            }
            if link.heard() < asked || Instant::now() >= deadline {
                return Err(AttemptError::Late { address: link.address().to_owned() });
            }
        }
    }

    /// Asks to continue a login whose ticket was rejected.
    fn continue_on(
        &self,
        link: &Arc<Link>,
        session: &Session,
        password: &str,
        deadline: Instant,
    ) -> Result<Answer, AttemptError> {
        let log_in = Some(self.credentials(&session.who.user, password, Some(session.who.role)));
        let ticket = Some(prove_ticket(link, session));
        let ask = Ask::ContinueLogIn(ContinueLogIn { log_in, ticket, ended: None });
        self.log_in_on(link, ask, deadline)
    }

    /// Asks for a new login, with the ticket of the last one. An HSM of release 0.10 rejects that ticket's field
    /// before it looks at the password.
    fn ask_for_login(&self, credentials: impl Fn() -> LogIn) -> Result<Answered, ClientError> {
        if self.log_in.ended().is_some() {
            let request = ContinueLogIn { log_in: Some(credentials()), ticket: None, ended: None };
            match self.ask(Ask::ContinueLogIn(request), self.config().deadline) {
                Err(ClientError::Refused(Error::Malformed)) => {}
                answered => return answered,
            }
        }
        self.ask(Ask::LogIn(credentials()), self.config().deadline)
    }

    /// Returns the ticket of the last login that has ended, with the proof that is valid on this connection.
    pub(crate) fn prove_ended_login(&self, link: &Link) -> Option<UseTicket> {
        self.log_in.ended().map(|session| prove_ticket(link, &session))
    }

    fn credentials(&self, user: &str, password: &str, role: Option<Role>) -> LogIn {
        LogIn {
            user: user.to_owned(),
            password: password.to_owned(),
            role: role.map_or(0, Role::number),
            client: self.instance.to_vec(),
        }
    }

    /// Logs in by password. The login survives lost connections through its ticket. The password is kept for when the
    /// ticket expires, unless `client.keep_password` is off.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn log_in(
        &self,
        user: &str,
        password: &str,
        role: Option<Role>,
    ) -> Result<LoggedIn, ClientError> {
        let _gate = lock(&self.log_in.gate);
        if self.log_in.is_invalidated() {
            self.forget_log_in();
        }
        if self.is_logged_in() {
            return Err(ClientError::Refused(Error::AlreadyLoggedIn));
        }
        let credentials = || self.credentials(user, password, role);
        let answered = match self.ask_for_login(credentials) {
            // The first attempt's reply was lost: the connection is logged in, but the client has no ticket.
            Err(ClientError::Refused(Error::AlreadyLoggedIn)) => {
                self.drop_links();
                self.ask_for_login(credentials)
            }
            answered => answered,
        };
        let Answered { answer, hsm, link } = answered?;
        let Answer::LoggedIn(logged_in) = answer else { return Err(ClientError::Unexpected) };
        let renew = renewal(&logged_in);
        let role = Role::from_number(logged_in.role).ok_or(ClientError::Unexpected)?;
        let who = LoggedIn { user: logged_in.user, role };
        let kept = self.config().keep_password;
        let resumed = self.resumed_generation(&logged_in.secret);
        let session = Session {
            number: resumed.unwrap_or_else(|| self.log_in.next()),
            who: who.clone(),
            ticket: logged_in.ticket,
            secret: Arc::new(Secret::from_vec(logged_in.secret)),
            password: kept.then(|| Arc::new(Secret::from_slice(password.as_bytes()))),
            password_changes: 0,
            checked_by: hsm,
            may_suspend: logged_in.may_suspend,
        };
        let number = session.number;
        *lock(&self.log_in.session) = Some(Arc::new(session));
        self.log_in.number.store(number, Ordering::Release);
        link.set_login(number, renew);
        // The other connections must present the ticket before they carry a request.
        let now = Instant::now();
        let others = (0..HSMS_MAX).filter(|other| *other != hsm);
        others.for_each(|other| self.hsms.suspend(other, now));
        Ok(who)
    }

    /// Changes the logged-in user's password. The login and its session keys stay valid, except at feature level 0,
    /// where the login ends.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn change_password(&self, present: &str, new: &str) -> Result<(), ClientError> {
        let session = self.log_in.session().ok_or(ClientError::Refused(Error::LogInRequired))?;
        let ask = Ask::ChangePassword(ChangePassword {
            user: session.who.user.clone(),
            role: session.who.role.number(),
            password: new.to_owned(),
            present: present.to_owned(),
        });
        let Answered { answer, link, .. } = self.ask(ask, self.config().deadline)?;
        let Answer::User(user) = answer else { return Err(ClientError::Unexpected) };
        let Some(kept) = user.log_in else {
            self.forget_log_in();
            return Ok(());
        };
        let password = session.password.as_ref();
        let password = password.map(|_old| Arc::new(Secret::from_slice(new.as_bytes())));
        let password_changes = session.password_changes.saturating_add(1);
        let changed = Session { password, password_changes, ..Session::clone(&session) };
        // Fails only after a concurrent logout, which leaves the password changed.
        let _renewed = self.renew(&link, &changed, session.number, kept).is_ok();
        // The other connections' tickets are about to expire.
        let now = Instant::now();
        for (hsm, endpoint) in self.endpoints.iter().enumerate() {
            endpoint.renew_log_ins(&link, now);
            if self.hsms.is_known(hsm) {
                self.hsms.schedule_health_check(hsm, now);
            }
        }
        Ok(())
    }

    /// Returns the logged-in user.
    #[must_use]
    pub fn logged_in(&self) -> Option<LoggedIn> {
        self.log_in.session().map(|session| session.who.clone())
    }

    /// Whether a user is logged in.
    #[must_use]
    pub fn is_logged_in(&self) -> bool {
        self.log_in_number() != 0 && !self.log_in.is_invalidated()
    }

    /// Returns the login's generation, or 0 without a login. A new generation invalidates session keys.
    #[must_use]
    pub fn log_in_number(&self) -> u64 {
        self.log_in.number.load(Ordering::Acquire)
    }

    /// Forgets the login without telling the cluster, for when the cluster has ended it already.
    pub fn forget_log_in(&self) {
        self.log_in.number.store(0, Ordering::Release);
        *lock(&self.log_in.session) = None;
        self.drop_links();
    }

    /// Logs out, and revokes the ticket in the cluster.
    ///
    /// # Errors
    /// [`ClientError`] if the cluster could not be told. The client is logged out regardless.
    pub fn log_out(&self) -> Result<(), ClientError> {
        let session = self.log_in.session();
        let session = session.ok_or(ClientError::Refused(Error::LogInRequired))?;
        // Without the password, no other thread can log in again meanwhile.
        self.log_in
            .replace(session.number, Session { password: None, ..Session::clone(&session) });
        let result = self
            .call_within(Ask::LogOut(Empty {}), self.config().deadline.min(Duration::from_secs(5)));
        self.forget_log_in();
        match result {
            // The ticket is invalid already, for example because the first attempt's reply was lost.
            Ok(_) | Err(ClientError::Refused(Error::TicketInvalid | Error::ClusterRestored)) => {
                self.log_in.remember_ended(&session);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}

/// A login is renewed after half of its lifetime.
fn renewal(answer: &WireLoggedIn) -> Instant {
    Instant::now() + Duration::from_secs(answer.seconds / 2)
}
