//! Tickets: resuming a login on a new connection without the password.
//!
//! Invariant: a ticket logs in only a holder of its secret, and only while its login is valid. A ticket is a sealed
//! record that contains the secret. The holder proves the secret by an HMAC over the connection's TLS exporter (RFC
//! 9266) and must present the same client certificate, so neither a copied ticket nor a replayed proof is of any use.
//! The login is then checked against the state after a ReadIndex, so that a lagging HSM misses no revocation. A ticket
//! lasts an hour and is renewed on use. It never satisfies a context-specific login or a quorum.
//!
//! An isolated HSM skips the ReadIndex and may miss a logout, which the others may forget after about an hour. So it
//! extends no ticket, which could then outlast the record of the logout. In exchange no ticket expires there: the
//! expiry clock stops when contact is lost ([`crate::state::login::LoginTime`]).

use std::sync::Arc;

use casemate_crypto::{Hash, Secret, constant_time_eq, hmac};
use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_protocol::identity::{ClientInstance, Epoch, LogInId, UserId};
use casemate_protocol::messages::{Answer, LoggedIn, Reply, UseTicket};
use casemate_protocol::{Error, Role, statements};

use super::former_password::verifier_for_ticket;
use crate::commands::Change;
use crate::commands::author::Author;
use crate::commands::objects::ObjectCommand;
use crate::entropy::Time;
use crate::handlers::deferred_revocations::may_suspend;
use crate::limits;
use crate::permissions::Action;
use crate::runtime::context::{Caller, Context};
use crate::runtime::outcome::{Answered, CallerChange, Outcome};
use crate::runtime::reader::Reader as ModuleReader;
use crate::sealing::SealError;
use crate::sealing::keyring::Keyring;
use crate::sealing::purpose::Purpose;
use crate::state::State;
use crate::state::login::{LogIn, LoginTime};
use crate::state::users::verifier::{decode_verifier, encode_verifier};

const DOMAIN: &str = "casemate/ticket-record/v1";

/// The domain of a ticket that records when its login began.
const WITH_BEGINNING_DOMAIN: &str = "casemate/ticket-record/v2";
const CERTIFICATE_NONE: u8 = 0;
const CERTIFICATE_SHA256: u8 = 1;

fn seal(keyring: &Keyring, log_in: &LogIn) -> Vec<u8> {
    let domain = if log_in.began.is_some() { WITH_BEGINNING_DOMAIN } else { DOMAIN };
    let mut record = Writer::new(domain);
    record
        .fixed(log_in.id.as_bytes())
        .fixed(log_in.user.as_bytes())
        .u32(log_in.role.number())
        .u64(log_in.epoch.0)
        .fixed(log_in.client.as_bytes())
        .u64(log_in.expires.0)
        .bytes(log_in.secret.expose());

    match &log_in.certificate {
        None => record.u8(CERTIFICATE_NONE),
        Some(sha256) => record.u8(CERTIFICATE_SHA256).fixed(sha256),
    };
    if let Some(began) = log_in.began {
        record.u64(began.0);
    }
    if let Some(verifier) = &log_in.verifier {
        encode_verifier(verifier, &mut record);
    }

    let record = Secret::from_vec(record.finish());
    keyring.seal(Purpose::Ticket, &[], record.expose())
}

fn read(record: &[u8]) -> Result<LogIn, CanonicalError> {
    let (mut reader, has_beginning) = match Reader::new(record, WITH_BEGINNING_DOMAIN) {
        Err(CanonicalError::Domain) => (Reader::new(record, DOMAIN)?, false),
        reader => (reader?, true),
    };

    let id = LogInId::from_bytes(reader.fixed()?);
    let user = UserId::from_bytes(reader.fixed()?);
    let role = Role::from_number(reader.u32()?).ok_or(CanonicalError::Value)?;
    let epoch = Epoch(reader.u64()?);
    let client = ClientInstance::from_bytes(reader.fixed()?);
    let expires = Time(reader.u64()?);
    let secret = Secret::from_slice(reader.bytes()?);
    let certificate = match reader.u8()? {
        CERTIFICATE_NONE => None,
        CERTIFICATE_SHA256 => Some(reader.fixed()?),
        _ => return Err(CanonicalError::Value),
    };
    let began = has_beginning.then(|| reader.u64().map(Time)).transpose()?;
    let verifier = (!reader.is_at_end()).then(|| decode_verifier(&mut reader)).transpose()?;
    reader.finish()?;
    Ok(LogIn { id, user, role, epoch, client, certificate, secret, expires, began, verifier })
}

/// Returns the client's view of a login, with a newly sealed ticket.
fn describe(reader: &ModuleReader, log_in: &LogIn, user: &str, now: Time) -> LoggedIn {
    LoggedIn {
        ticket: seal(&reader.keyring(), log_in),
        secret: log_in.secret.expose().to_vec(),
        log_in: log_in.id.as_bytes().to_vec(),
        user: user.to_owned(),
        role: log_in.role.number(),
        // At least a minute, so that a client does not try on every call to renew a ticket that cannot be extended.
        seconds: (log_in.expires.ms_since(now) / 1_000).max(60),
        may_suspend: may_suspend(&reader.state(), log_in),
    }
}

/// Builds the reply that logs a connection in.
pub(crate) fn grant(reader: &ModuleReader, log_in: LogIn, user: &str, now: Time) -> Answered {
    let reply = Reply::new(Answer::LoggedIn(describe(reader, &log_in, user, now)));
    Answered { caller: CallerChange::LoggedIn(Arc::new(log_in)), ..Answered::new(reply) }
}

/// Adds a ticket of the user's new epoch to the reply to a password change, if the login survives
/// ([`crate::state::login::kept`]).
pub(crate) fn keep(
    reader: &ModuleReader,
    log_in: &LogIn,
    now: Time,
    mut answered: Answered,
) -> Answered {
    let state = reader.state();
    let user = state.users.get(log_in.user).filter(|user| user.epoch != log_in.epoch);
    // After a later change with an overlap the login is still valid, but must not get that change's epoch.
    let user = user.filter(|user| state.kept_log_ins.is_in_grace_period(user.id, log_in.id, now));
    let user = user.filter(|_| log_in.check(&state, LoginTime::in_contact(now)).is_ok());
    if let (Some(Answer::User(answer)), Some(user)) = (&mut answered.reply.answer, user) {
        let secret = Secret::from_slice(log_in.secret.expose());
        let verifier = verifier_for_ticket(&state, user, user.epoch, now);
        let kept = LogIn { epoch: user.epoch, secret, verifier, ..*log_in };
        answer.log_in = Some(describe(reader, &kept, user.name.as_str(), now));
        answered.caller = CallerChange::LoggedIn(Arc::new(kept));
    }
    answered
}

pub(crate) fn handle(context: &Context<'_>, caller: &Caller, request: &UseTicket) -> Outcome {
    let reader = context.reader.clone();
    let now = context.now;

    if context.keyring.lacks_key_of(&request.ticket) {
        // The ticket was sealed under a newer masking key, so catch up before checking it.
        let caller = caller.clone();
        let request = request.clone();
        return Outcome::ConfirmThen(Box::new(move || {
            let state = reader.state();
            let keyring = reader.keyring();
            let moment = LoginTime::in_contact(now);
            let log_in = check((&state, &keyring), &caller, &request, moment);
            log_in.map(|log_in| resume(&reader, log_in, (moment, false))).into()
        }));
    }

    let isolated = context.serves_isolated();
    let moment = if isolated { context.moment() } else { LoginTime::in_contact(now) };
    let log_in = match check((context.state, context.keyring), caller, request, moment) {
        Ok(log_in) => log_in,
        // This HSM may have only just lost contact or started, and would accept the ticket once it counts as isolated.
        Err(Error::TicketInvalid) if !isolated && !context.contact.is_held() => {
            return Outcome::error(Error::MajorityNeeded);
        }
        Err(error) => return Outcome::error(error),
    };

    // A login that began after contact was lost may also have been revoked since, unknown to this HSM. Clock skew can
    // also reject a slightly older login, which the other HSMs then serve.
    if isolated && log_in.began > Some(context.isolated_since()) {
        return Outcome::error(Error::MajorityNeeded);
    }

    let resume = move || resume(&reader, log_in, (moment, isolated));
    // A lagging HSM may not know of a revocation, so it catches up first. An isolated HSM uses its local state, so that
    // existing logins keep working.
    if isolated { resume() } else { Outcome::ConfirmThen(Box::new(resume)) }
}

/// Resumes a login if it is valid in the current state.
fn resume(reader: &ModuleReader, log_in: LogIn, (moment, isolated): (LoginTime, bool)) -> Outcome {
    let state = reader.state();
    if let Err(error) = log_in.check(&state, moment) {
        return Outcome::error(error);
    }
    let Some(user) = state.users.get(log_in.user) else {
        return Outcome::error(Error::TicketInvalid);
    };

    // The verifier comes from the state, so that renewal passes on no forged one, and an older ticket gains one.
    let verifier = verifier_for_ticket(&state, user, log_in.epoch, moment.now);
    renew(reader, LogIn { verifier, ..log_in }, user.name.to_string(), (moment.now, isolated))
}

/// Issues the next ticket. The login's session floors must last as long, so their retention is extended first. If that
/// fails, or the HSM is isolated, the new ticket keeps the old expiry.
fn renew(
    reader: &ModuleReader,
    log_in: LogIn,
    name: String,
    (now, isolated): (Time, bool),
) -> Outcome {
    let expires = now.after_ms(limits::TICKET_MS);
    if isolated || !reader.state().objects.session_floors.has(log_in.id) {
        let expires = if isolated { log_in.expires } else { expires };
        let renewed = LogIn { expires, ..log_in };
        return Outcome::Reply(grant(reader, renewed, &name, now));
    }

    let author =
        Author { user: log_in.user, role: log_in.role, epoch: log_in.epoch, log_in: log_in.id };
    let keep = Change::Objects(ObjectCommand::KeepSessionFloors);
    let authority = reader.authority(author, now);
    let reader = reader.clone();
    authority.propose_with(Action::ManageObjects, keep, move |reply| {
        let kept = matches!(reply.answer, Some(Answer::Done(_)));
        let expires = if kept { expires } else { log_in.expires };
        grant(&reader, LogIn { expires, ..log_in }, &name, now)
    })
}

fn check(
    (state, keyring): (&State, &Keyring),
    caller: &Caller,
    request: &UseTicket,
    moment: LoginTime,
) -> Result<LogIn, Error> {
    let (log_in, masking_version) = open(keyring, caller, request)?;
    // A removed HSM can still forge tickets under an old masking key.
    if !state.masking.accepts_ticket(masking_version, log_in.role, moment.now) {
        return Err(Error::TicketInvalid);
    }
    log_in.check(state, moment)?;
    Ok(log_in)
}

/// Unseals a ticket and checks that the caller holds it. Returns its login, which may have ended, and the version of
/// the masking key that sealed it.
pub(super) fn open(
    keyring: &Keyring,
    caller: &Caller,
    request: &UseTicket,
) -> Result<(LogIn, u32), Error> {
    let opened = keyring.open(Purpose::Ticket, &request.ticket);
    let opened = opened.map_err(|error| match error {
        SealError::Incarnation => Error::ClusterRestored,
        SealError::Form | SealError::Foreign | SealError::Damaged | SealError::Newer => {
            Error::TicketInvalid
        }
    })?;
    let log_in =
        read(opened.plaintext.expose()).map_err(|_error: CanonicalError| Error::TicketInvalid)?;

    let nonce = <&[u8; 32]>::try_from(request.nonce.as_slice())
        .map_err(|_error: std::array::TryFromSliceError| Error::TicketInvalid)?;
    let message = statements::ticket_proof(&caller.exporter, nonce);
    let proof = hmac::sign(Hash::Sha256, log_in.secret.expose(), &[&message]);
    let proven = constant_time_eq(proof.as_ref(), &request.proof);
    if !proven || log_in.certificate != caller.certificate {
        return Err(Error::TicketInvalid);
    }
    Ok((log_in, opened.version))
}
