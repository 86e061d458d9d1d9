//! Login by password, against a PBKDF2-HMAC-SHA-512 verifier (SP 800-132) in the replicated state.
//!
//! An unknown user costs and looks the same as a wrong password: a decoy salt is derived from the name under a cluster
//! key, so the same name always behaves the same. A login itself is not replicated, because its
//! ticket carries it. The attempt is replicated, and the log decides whether the attempt came too
//! early. Only a login that resumes a suspended one needs no write ([`crate::handlers::deferred_revocations`]).

use std::sync::Arc;

use casemate_crypto::{Hash, Secret, hmac};
use casemate_protocol::canonical::Writer;
use casemate_protocol::identity::{ClientInstance, Epoch, LogInId, UserId, UserName};
use casemate_protocol::messages::{Answer, Approval, LogIn as Request, Reply, UseTicket};
use casemate_protocol::{Error, Role, limits as wire};

use super::{former_password, second_factor, ticket};
use crate::commands::Change;
use crate::commands::users::UserChange;
use crate::entropy::{Time, random_bytes};
use crate::limits;
use crate::runtime::context::{Caller, Context};
use crate::runtime::login_attempts::Reservation;
use crate::runtime::outcome::{Answered, Outcome};
use crate::runtime::reader::Reader;
use crate::state::State;
use crate::state::features::Feature;
use crate::state::login::delays::Mark;
use crate::state::login::source::{Prefix, Source};
use crate::state::login::{LogIn, LoginTime};
use crate::state::users::User;
use crate::state::users::verifier::Verifier;

/// Checks a password's length and characters.
pub(crate) fn check_form(password: &str) -> Result<Secret, Error> {
    let sized = (wire::PASSWORD_BYTES_MIN..=wire::PASSWORD_BYTES_MAX).contains(&password.len());
    // The colon separates name and password in a PKCS#11 PIN.
    if sized && !password.contains(':') && !password.contains('\0') {
        Ok(Secret::from_slice(password.as_bytes()))
    } else {
        Err(Error::PasswordLength)
    }
}

/// The last ticket of the client's earlier login.
pub(crate) enum Earlier {
    /// The login continues, if that is still possible.
    Idle(UseTicket),
    /// The client has ended the login.
    Ended(UseTicket),
}

/// Logs in by password.
pub(crate) fn handle(
    context: &Context<'_>,
    caller: &Caller,
    request: &Request,
    earlier: Option<Earlier>,
) -> Outcome {
    if caller.log_in.is_some() {
        return Outcome::error(Error::AlreadyLoggedIn);
    }

    let attempt = match Attempt::read(caller, request, second_factor::proof(context.approvals)) {
        Ok(attempt) => {
            Attempt { earlier: earlier.map(|ticket| (caller.clone(), ticket)), ..attempt }
        }
        Err(error) => return Outcome::error(error),
    };

    // A failed attempt goes into the log with its role, which older HSMs could not read.
    if attempt.source.role == Role::Auditor && !context.state.supports(Feature::ClusterControls) {
        return Outcome::error(Error::FeatureLevel);
    }

    let reader = context.reader.clone();
    let now = context.now;
    Outcome::ConfirmThen(Box::new(move || {
        let reservation = match Reservation::new(reader.clone(), attempt.source.clone(), now) {
            Ok(reservation) => reservation,
            Err(error) => return Outcome::error(error),
        };

        if let Some((user, epoch)) = attempt.recently_verified(&reader, now) {
            if let Some(resumed) = attempt.resume(&reader, &user, epoch, now) {
                reservation.correct();
                return resumed;
            }
            let granted = attempt.grant(&reader, &user, epoch, now);
            return accept(&reader, reservation, Some(&user), granted, now);
        }

        Outcome::stretch(move || {
            let state = reader.state();
            let user = state.users.named(&attempt.source.user, attempt.source.role);
            match attempt.check(&reader, &state, user, now) {
                Ok(outcome) => accept(&reader, reservation, user, outcome, now),
                Err(refusal) => refuse(&reader, reservation, user, refusal, now),
            }
        })
    }))
}

impl Reader {
    /// Wipes what is remembered of recent logins once it has expired. Call it periodically.
    pub fn wipe_expired_logins(&self, now: Time) {
        self.shared().recent_logins.wipe_expired(now);
    }
}

/// Continues after a correct password. The login is audited, and the source's failures are cleared, before the reply is
/// sent.
fn accept(
    reader: &Reader,
    reservation: Reservation,
    user: Option<&Arc<User>>,
    outcome: Outcome,
    now: Time,
) -> Outcome {
    let source = reservation.correct();
    let user = user.filter(|_| reader.state().supports(Feature::AuditLog));
    let Some(user) = user else { return outcome };
    let known = UserChange::LoginSucceeded { user: user.id, epoch: user.epoch, source };
    let reader = reader.clone();
    outcome.and_then(move |answered| {
        reader.propose_internal(Change::User(known), now, move |decided| match delay(&decided) {
            Some(delay) => Answered::new(Reply::error(delay)),
            // The login succeeds even if the entry cannot be committed, as on a full disk.
            None => answered,
        })
    })
}

/// Why a password was rejected, and its mark.
struct Refusal {
    error: Error,
    mark: Mark,
    /// The epoch in which the password was correct, if a ticket proves that ([`former_password`]).
    former: Option<Epoch>,
}

/// Rejects an attempt and replicates the failure. An unknown user takes the same path.
fn refuse(
    reader: &Reader,
    reservation: Reservation,
    user: Option<&Arc<User>>,
    Refusal { error, mark, former }: Refusal,
    now: Time,
) -> Outcome {
    let state = reader.state();
    // At feature level 0 each HSM counts locally, and replicates only a lock.
    let counted_by_all = state.supports(Feature::Guesses);
    let has_certificate = matches!(reservation.source().prefix, Prefix::Certificate(_));

    if !has_certificate && state.delays.of(reservation.source()).is_repeated(Some(mark)) {
        reservation.repeated();
        return Outcome::error(error);
    }

    let (source, uncommitted) = reservation.wrong(counted_by_all.then_some(mark));
    // `apply` counts a failure towards a lock only in the user's current epoch.
    let epoch = former.unwrap_or_else(|| user.map_or(Epoch(1), |user| user.epoch));
    let change = if counted_by_all {
        UserChange::LoginFailed { source: source.clone(), epoch, mark }
    } else if has_certificate
        && user.is_none_or(|user| state.users.may_lock(user))
        && uncommitted >= limits::LOCK_AFTER_FAILURES
    {
        let nobody = || UserId::from_bytes(random_bytes(reader.entropy()));
        UserChange::Lock { user: user.map_or_else(nobody, |user| user.id), epoch }
    } else {
        return Outcome::error(error);
    };

    let counting = reader.clone();
    reader.propose_internal(Change::User(change), now, move |decided| {
        let delay = delay(&decided);
        if delay.is_some() || matches!(decided.answer, Some(Answer::Done(_))) {
            counting.attempts().mark_committed(&source);
        }
        Answered::new(Reply::error(delay.unwrap_or(error)))
    })
}

/// Returns the delay, if `apply` rejected the attempt because of a concurrent failure on another HSM. The attempt is
/// then not counted, so the client must not learn whether the password was correct.
fn delay(decided: &Reply) -> Option<Error> {
    match &decided.answer {
        Some(Answer::Error(error)) => Some(Error::from(*error)),
        _ => None,
    }
    .filter(|error| matches!(error, Error::LogInDelayed(_)))
}

/// Re-authenticates the logged-in user, then runs `then`. The attempt is counted and delayed like a login, and can lock
/// the user.
///
/// # Errors
/// [`Error::PasswordIncorrect`] if the password is malformed.
pub(crate) fn confirm(
    context: &Context<'_>,
    password: &str,
    then: impl FnOnce() -> Outcome + Send + 'static,
) -> Result<Outcome, Error> {
    confirm_if(context, password, |_, _| true, then)
}

/// Like [`confirm`], for a change of credentials, which an old password cannot authorize during its overlap.
pub(crate) fn confirm_current(
    context: &Context<'_>,
    password: &str,
    then: impl FnOnce() -> Outcome + Send + 'static,
) -> Result<Outcome, Error> {
    confirm_if(context, password, |user, epoch| user.epoch == epoch, then)
}

fn confirm_if(
    context: &Context<'_>,
    password: &str,
    accepts: fn(&User, Epoch) -> bool,
    then: impl FnOnce() -> Outcome + Send + 'static,
) -> Result<Outcome, Error> {
    let log_in = Arc::clone(context.log_in.ok_or(Error::LogInRequired)?);
    let user = context.state.users.get(log_in.user).ok_or(Error::TicketInvalid)?;
    let password = check_form(password).map_err(|_error: Error| Error::PasswordIncorrect)?;
    let prefix = context.caller.prefix();
    let source = Source { user: user.name.clone(), role: user.role, prefix };

    let reader = context.reader.clone();
    let now = context.now;
    Ok(Outcome::ConfirmThen(Box::new(move || {
        match Reservation::new(reader.clone(), source, now) {
            Err(error) => Outcome::error(error),
            Ok(reservation) => Outcome::stretch(move || {
                let state = reader.state();
                let user = state.users.get(log_in.user);
                let (matched, mark) = user.map_or_else(Default::default, |user| {
                    state.check_password(user, &password, now)
                });
                let correct =
                    user.filter(|user| matched.is_some_and(|(epoch, _)| accepts(user, epoch)));
                let refused = match correct {
                    None => Some(Error::PasswordIncorrect),
                    Some(user) => user.locked.then_some(Error::UserLocked),
                };
                if let Some(error) = refused {
                    let refusal = Refusal { error, mark, former: None };
                    return refuse(&reader, reservation, user, refusal, now);
                }
                let outcome = log_in.check(&state, LoginTime::in_contact(now)).map(|()| then());
                accept(&reader, reservation, user, outcome.into(), now)
            }),
        }
    })))
}

struct Attempt {
    source: Source,
    password: Secret,
    client: ClientInstance,
    certificate: Option<[u8; 32]>,
    /// The signed token of a second factor.
    proof: Option<Approval>,
    /// An earlier ticket, and the connection to which its proof is bound.
    earlier: Option<(Caller, Earlier)>,
}

impl Attempt {
    fn read(caller: &Caller, request: &Request, proof: Option<Approval>) -> Result<Self, Error> {
        let name =
            UserName::new(&request.user).map_err(|_error: Error| Error::PasswordIncorrect)?;
        let password =
            check_form(&request.password).map_err(|_error: Error| Error::PasswordIncorrect)?;
        let role = match request.role {
            0 => Role::CryptoUser,
            number => Role::from_number(number).ok_or(Error::PasswordIncorrect)?,
        };
        let client = ClientInstance::try_from(request.client.as_slice())
            .map_err(|_error: casemate_protocol::identity::IdentityError| Error::Malformed)?;
        let source = Source { user: name, role, prefix: caller.prefix() };
        Ok(Self { source, password, client, certificate: caller.certificate, proof, earlier: None })
    }

    fn check(
        &self,
        reader: &Reader,
        state: &State,
        user: Option<&Arc<User>>,
        now: Time,
    ) -> Result<Outcome, Refusal> {
        // Computed for existing users too, so that timing does not reveal which exist.
        let decoy = decoy_verifier(state, reader, &self.source.user);
        let (matched, mark) = match user {
            Some(user) => state.check_password(user, &self.password, now),
            None => (None, decoy.check(&self.password).1),
        };
        let Some((user, (epoch, verifier))) = user.zip(matched) else {
            let former = user.and_then(|user| self.former_epoch(reader, state, user, now));
            return Err(Refusal { error: Error::PasswordIncorrect, mark, former });
        };
        if user.locked {
            return Err(Refusal { error: Error::UserLocked, mark, former: None });
        }
        reader.shared().recent_logins.insert(&self.source, verifier, &self.password, now);
        Ok(self.grant(reader, user, epoch, now))
    }

    fn former_epoch(
        &self,
        reader: &Reader,
        state: &State,
        user: &User,
        now: Time,
    ) -> Option<Epoch> {
        let (caller, Earlier::Idle(ticket) | Earlier::Ended(ticket)) = self.earlier.as_ref()?;
        let keyring = reader.keyring();
        former_password::epoch_of((state, &keyring), (caller, ticket), (user, &self.password), now)
    }

    /// Returns the user and the password's epoch, if this source has just logged in with the same password and may do so again.
    fn recently_verified(&self, reader: &Reader, now: Time) -> Option<(Arc<User>, Epoch)> {
        let state = reader.state();
        let user = state.users.named(&self.source.user, self.source.role)?;
        let recent = &reader.shared().recent_logins;
        let (epoch, _) = state
            .passwords(user, now)
            .find(|(_, verifier)| recent.contains(&self.source, verifier, &self.password, now))?;
        (!user.locked).then(|| (Arc::clone(user), epoch))
    }

    /// Returns the earlier login, if it belongs to this user and client and may continue. Its ticket may be sealed under
    /// a retired masking key, because the password, not the ticket, authenticates the user.
    fn continued(&self, reader: &Reader, user: &User, epoch: Epoch) -> Option<LogIn> {
        let Some((caller, Earlier::Idle(request))) = &self.earlier else { return None };
        let (earlier, _) = ticket::open(&reader.keyring(), caller, request).ok()?;
        let is_own = (earlier.user, earlier.epoch, earlier.client) == (user.id, epoch, self.client);
        (is_own && earlier.may_continue(&reader.state())).then_some(earlier)
    }

    /// Resumes the login that this client has just suspended, if it has the same user and password.
    fn resume(&self, reader: &Reader, user: &User, epoch: Epoch, now: Time) -> Option<Outcome> {
        second_factor::check(reader, user, self.client, self.proof.as_ref(), now).ok()?;

        let state = reader.state();
        let fits = |it: &LogIn| {
            (it.user, it.epoch, it.certificate) == (user.id, epoch, self.certificate)
                && it.check(&state, LoginTime::in_contact(now)).is_ok()
        };
        let suspended = reader.shared().suspended_log_ins.resume(self.client, now, fits)?;

        let secret = Secret::from_slice(suspended.secret.expose());
        Some(self.issue_ticket(reader, (user, epoch), (suspended.id, secret), now))
    }

    fn grant(&self, reader: &Reader, user: &User, epoch: Epoch, now: Time) -> Outcome {
        if let Err(error) =
            second_factor::check(reader, user, self.client, self.proof.as_ref(), now)
        {
            return Outcome::error(error);
        }

        let log_in = match self.continued(reader, user, epoch) {
            Some(earlier) => (earlier.id, earlier.secret),
            None => (LogInId::from_bytes(random_bytes(reader.entropy())), Secret::random(32)),
        };
        self.issue_ticket(reader, (user, epoch), log_in, now)
    }

    fn issue_ticket(
        &self,
        reader: &Reader,
        (user, epoch): (&User, Epoch),
        (id, secret): (LogInId, Secret),
        now: Time,
    ) -> Outcome {
        let state = reader.state();
        let log_in = LogIn {
            id,
            user: user.id,
            role: user.role,
            epoch,
            client: self.client,
            certificate: self.certificate,
            secret,
            expires: now.after_ms(limits::TICKET_MS),
            began: state.supports(Feature::LoginStartTime).then_some(now),
            verifier: former_password::verifier_for_ticket(&state, user, epoch, now),
        };

        Outcome::Reply(ticket::grant(reader, log_in, user.name.as_str(), now))
    }
}

/// The verifier for an unknown user. No password matches it, and it costs as much as a real one.
fn decoy_verifier(state: &State, reader: &Reader, name: &UserName) -> Verifier {
    let message = Writer::new("casemate/decoy/v1").bytes(name.as_str().as_bytes()).finish();
    let tag = hmac::sign(Hash::Sha512, reader.keyring().state_key().expose(), &[&message]);
    let mut verifier =
        Verifier { rounds: state.settings().password_rounds, salt: [0; 32], hash: [0; 32] };
    verifier.salt.iter_mut().zip(tag.as_ref()).for_each(|(to, from)| *to = *from);
    verifier
        .hash
        .iter_mut()
        .zip(tag.as_ref().iter().skip(32))
        .for_each(|(to, from)| *to = *from);
    verifier
}
