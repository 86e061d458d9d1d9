//! Request dispatch: [`Reader::handle`] decodes a request, checks login, permissions and retries, and calls its handler.
//!
//! A request passes these steps in order:
//!
//! 1. It waits until this HSM has reached the index that the client has already seen.
//!
//! 2. The permission table, the login, the isolation limit and the cluster's lifecycle state are
//!    checked.
//!
//! 3. A retried write gets its first reply, if the retry window has that reply.
//!
//! 4. The limits on restricted users and on plaintext keys are checked, and the handler runs.
//!
//! Requests from the provider port have no login, and take a separate path through `provider`.

pub(crate) mod key_use;
pub(crate) mod objects;
mod provider;
mod stamp;

use std::cell::{Cell, RefCell};

use casemate_protocol::identity::LogIndex;
use casemate_protocol::messages::{
    Answer, Ask, DeriveKey, Empty, Lifecycle, Reply, decode_request,
};
use casemate_protocol::{Error, Mechanism, Retry};

use crate::handlers::backup::{self, create};
use crate::handlers::key_use::PendingKeyUse;
use crate::handlers::login::{log_out, password, ticket};
use crate::handlers::operations::disclosure::reveals_base_key;
use crate::handlers::{
    audit, certificate, custody, deferred_revocations, feature_level, key_attestation, lifecycle,
    masking, members, mtls, plaintext_keys, quorum, replica, restriction, settings, status, users,
};
use crate::limits;
use crate::permissions::{Action, Asker, action_of, permits};
use crate::runtime::authority::Authority;
use crate::runtime::contact::Contact;
use crate::runtime::context::{Call, Caller, Context};
use crate::runtime::outcome::{Answered, Outcome, Wait};
use crate::runtime::reader::Reader;
use crate::sealing::index_token;
use crate::state::features::Feature;

/// Whether a request's result would survive the key's destruction: a copy, a derived key that reveals it, or the
/// wrapped key.
#[expect(clippy::wildcard_enum_match_arm, reason = "no other result outlives the key")]
pub(crate) fn outlives_its_key(ask: &Ask) -> bool {
    match ask {
        Ask::CopyObject(_) => true,
        Ask::DeriveKey(DeriveKey { mechanism: Some(mechanism), .. }) => {
            Mechanism::from_number(mechanism.mechanism).is_some_and(reveals_base_key)
        }
        // Session keys are exempt: envelope encryption wraps them constantly, and they end with their login.
        Ask::WrapKey(request) => request.key.as_ref().is_some_and(|key| key.number != 0),
        _ => false,
    }
}

/// Replicates the rejection of a retried write. Otherwise the first attempt, which may still be pending on a
/// partitioned HSM, could take effect after the client was told that the write failed.
fn replicate_rejection(author: Authority, outcome: Outcome) -> Outcome {
    outcome.and_then(|answered| {
        let refused = match &answered.reply.answer {
            Some(Answer::Error(error)) => Some(Error::from(*error)),
            _ => None,
        };
        match refused.filter(|error| error.retry() == Retry::Never) {
            Some(error) => author.refuse(error, answered.reply.needed_token),
            None => Outcome::Reply(answered),
        }
    })
}

/// Replies once all committed writes have propagated. A lagging HSM must first catch up, to know
/// which writes those are.
fn settle() -> Outcome {
    Outcome::ConfirmThen(Box::new(|| Outcome::Reply(Answered::new(Reply::done()).settled())))
}

impl Reader {
    /// Handles one request.
    #[must_use]
    pub fn handle(&self, caller: &Caller, call: Call) -> Outcome {
        self.handle_once(caller, call, false)
    }

    /// `confirmed` means that a ReadIndex has completed since the request arrived.
    fn handle_once(&self, caller: &Caller, call: Call, confirmed: bool) -> Outcome {
        // Sampled before the state is loaded, so that a held lease covers that state.
        let contact = if confirmed { Contact::Held } else { self.contact() };
        let published = self.shared().state.load();

        let mut request = match decode_request(call.request.clone()) {
            Ok(request) => request,
            Err(error) => return Outcome::error(error),
        };

        let context = Context {
            reader: self,
            state: &published.state,
            keyring: &published.keyring,
            caller,
            log_in: caller.log_in.as_ref(),
            now: call.now,
            contact,
            needs_contact: Cell::new(false),
            sequence: call.sequence,
            request: &call.request,
            sent_before: request.repeated,
            confirmed,
            approvals: &request.approvals,
            pins: request.ask.as_mut().map(Ask::take_pins).unwrap_or_default(),
            key_guards: RefCell::default(),
        };

        if !request.seen.is_empty()
            && let Some(index) = self.unreached_index(&context, &request.seen)
        {
            return self.wait_for(index, request.wait_ms, caller, call);
        }

        let Some(ask) = request.ask else { return Outcome::error(Error::UnknownRequest) };
        let may_create = objects::may_create(&ask);
        let outcome = self.authorize_and_dispatch(&context, caller, ask).into();
        if may_create { objects::with_fingerprints(self.clone(), outcome) } else { outcome }
    }

    /// Returns the index in a client's token, if this HSM has not reached it.
    fn unreached_index(&self, context: &Context<'_>, seen: &[u8]) -> Option<LogIndex> {
        index_token::read(context.keyring, context.keyring.incarnation, seen)
            .filter(|index| *index > context.state.index)
    }

    fn wait_for(&self, index: LogIndex, wait_ms: u64, caller: &Caller, call: Call) -> Outcome {
        let asked = if wait_ms == 0 { limits::INDEX_WAIT_MS } else { wait_ms };
        let within_ms = asked.min(limits::INDEX_WAIT_MS);
        let reader = self.clone();
        let caller = caller.clone();
        let job = move || {
            let outcome = reader.handle(&caller, call);
            // The caller ran the job before the index was reached. Fail instead of waiting again indefinitely.
            if let Outcome::WaitFor(wait) = outcome { Outcome::Reply(wait.late()) } else { outcome }
        };
        Outcome::WaitFor(Wait { index: index.0, within_ms, job: Box::new(job) })
    }

    /// Runs the checks that every request must pass, deals with retries, and calls the handler.
    fn authorize_and_dispatch(
        &self,
        context: &Context<'_>,
        caller: &Caller,
        ask: Ask,
    ) -> Result<Outcome, Error> {
        let action = action_of(&ask);
        let role = context.log_in.map(|log_in| log_in.role);
        permits(Asker::from(role), action)?;
        if let Some(log_in) = context.log_in {
            log_in.check(context.state, context.moment())?;
            context.check_isolation()?;
        }
        self.check_lifecycle(action)?;

        let changes_state = ask.changes_state();
        if changes_state && let Some(outcome) = context.repeated(&ask) {
            return Ok(users::complete_retried_change(context, &ask, outcome));
        }

        let repeats = changes_state && context.sent_before && !context.confirmed;
        // The request is handled again after a ReadIndex, because an earlier attempt may be
        // committed but not yet applied here, or because the key may have been destroyed.
        if repeats || !context.contact.is_held() && outlives_its_key(&ask) {
            let reader = self.clone();
            let caller = caller.clone();
            let call = context.call();
            let job = move || reader.handle_once(&caller, call, true);
            return Ok(Outcome::ConfirmThen(Box::new(job)));
        }

        let asked = PendingKeyUse::of(context, &ask)?;
        let outcome = restriction::check(context, &ask)
            .and_then(|()| plaintext_keys::check(context.state, &ask))
            .and_then(|()| self.dispatch(context, caller, ask));
        // A request that these checks refuse is counted in the key use log too.
        let outcome = match asked {
            Some(asked) => Ok(asked.count_outcome(context, outcome.into())),
            None => outcome,
        };

        // Anonymous callers have no retry window, and must not be able to fill the log.
        let is_retry = changes_state && context.sent_before && context.log_in.is_some();
        if is_retry && context.state.supports(Feature::ReplicatedRejections) {
            return Ok(replicate_rejection(context.author(), outcome.into()));
        }
        outcome
    }

    /// Routes an authorized request to its handler.
    #[expect(clippy::too_many_lines, reason = "one line for each request")]
    fn dispatch(&self, context: &Context<'_>, caller: &Caller, ask: Ask) -> Result<Outcome, Error> {
        match ask {
            Ask::Ping(_) => Ok(Outcome::answer(Answer::Done(Empty {}))),
            Ask::Members(_) => Ok(status::members(context)),
            Ask::Settle(_) => Ok(settle()),
            Ask::Status(_) => Ok(status::handle(context)),
            Ask::Settings(_) => Ok(settings::show(context)),
            Ask::ChangeSettings(request) => settings::change(context, request),
            Ask::Attest(request) => custody::attest(context, request),
            Ask::AttestMember(request) => custody::member::attest(context, request),
            Ask::Custody(_) => custody::show(context),
            Ask::SetAcceptList(list) => custody::set_list(context, &list),
            Ask::MtlsPolicy(_) => Ok(mtls::show(context)),
            Ask::ChangeMtls(request) => mtls::change(context, request),
            Ask::Zeroize(cluster) => lifecycle::zeroize(context, &cluster),
            Ask::SelfTest(_) => Ok(status::self_test(context)),
            Ask::LastSelfTest(_) => Ok(status::last_self_test()),
            Ask::AttestKey(request) => key_attestation::attest(context, &request),
            Ask::ExportReplica(request) => replica::export(context, request),
            Ask::ImportReplica(sealed) => replica::import(context, &sealed),
            Ask::Csr(_) => lifecycle::csr(context).map(Outcome::answer),
            Ask::Initialize(_) if context.state.provider.is_some() => Err(Error::ProviderOnly),
            Ask::Initialize(request) => lifecycle::initialize(context, &request),
            Ask::Activate(request) => lifecycle::activate(context, caller, &request),
            Ask::RaiseFeatureLevel(_) => feature_level::raise(context),
            Ask::RotateMaskingKey(_) => masking::want(context),
            Ask::ListJoining(_) => Ok(members::list_joining(context)),
            Ask::AddHsm(request) => members::add(context, request),
            Ask::RemoveHsm(request) => members::remove(context, &request),
            Ask::NameRecipients(request) => backup::name(context, request),
            Ask::BackUp(request) => create::back_up(context, &request),
            Ask::ReadAuditLog(number) => Ok(audit::read(context, |state| &state.audit, number)),
            Ask::ReadKeyUse(number) => Ok(audit::read(context, |state| &state.key_use_log, number)),
            Ask::ReadLoginLog(number) => Ok(audit::read(context, |state| &state.login_log, number)),
            Ask::AuditExported(export) => Ok(audit::acknowledge(context, export)),
            Ask::RenewCertificate(request) => Ok(certificate::renew(context, request)),
            Ask::Module(_) | Ask::Restore(_) => Err(Error::ClusterPresent),
            Ask::LogIn(request) => Ok(password::handle(context, caller, &request, None)),
            Ask::ContinueLogIn(request) => {
                let log_in = request.log_in.ok_or(Error::Malformed)?;
                let ended = request.ended.map(password::Earlier::Ended);
                let earlier = request.ticket.map(password::Earlier::Idle).or(ended);
                Ok(password::handle(context, caller, &log_in, earlier))
            }
            Ask::UseTicket(request) => Ok(ticket::handle(context, caller, &request)),
            Ask::LogOut(_) => log_out(context),
            Ask::SuspendLogIn(_) => deferred_revocations::suspend(context),
            Ask::DiscardObject(reference) => deferred_revocations::discard(context, &reference),
            Ask::ConfirmPassword(password) => {
                password::confirm(context, &password, || Outcome::answer(Answer::Done(Empty {})))
            }
            Ask::ListUsers(_) => Ok(users::list(context)),
            Ask::CreateUser(request) => users::create(context, &request),
            Ask::ChangePassword(request) => users::change_password(context, &request, None),
            Ask::OverlapPassword(request) => {
                let change = request.change.ok_or(Error::Malformed)?;
                users::change_password(context, &change, Some(request.seconds))
            }
            Ask::EndPasswordOverlap(request) => users::end_overlap(context, &request),
            Ask::DeleteUser(request) => users::delete(context, &request),
            Ask::RestrictUser(request) => restriction::restrict(context, &request),
            Ask::ReviewUser(request) => Ok(restriction::review(context, request)),
            // `take_pins` has already unwrapped every well-formed pinned request.
            Ask::Pinned(_) => Err(Error::Malformed),
            Ask::Quorum(request) => quorum::handle(context, request),
            Ask::GenerateKey(_)
            | Ask::GenerateKeyPair(_)
            | Ask::CreateObject(_)
            | Ask::CopyObject(_)
            | Ask::DestroyObject(_)
            | Ask::SetAttributes(_)
            | Ask::ShareObject(_)
            | Ask::GetAttributes(_)
            | Ask::FindObjects(_)
            | Ask::ObjectSize(_)
            | Ask::Sign(_)
            | Ask::Verify(_)
            | Ask::Encrypt(_)
            | Ask::Decrypt(_)
            | Ask::WrapKey(_)
            | Ask::UnwrapKey(_)
            | Ask::DeriveKey(_)
            | Ask::Encapsulate(_)
            | Ask::Decapsulate(_)
            | Ask::Random(_) => {
                let is_stamped = matches!(&ask, Ask::FindObjects(search) if search.stamped);
                let outcome = objects::handle(context, ask);
                let outcome = if is_stamped { stamp::add(context, outcome) } else { outcome };
                Ok(if context.needs_contact.get() { outcome.in_contact() } else { outcome })
            }
        }
    }

    /// Checks that the cluster's lifecycle state and the self-tests allow an action.
    fn check_lifecycle(&self, action: Action) -> Result<(), Error> {
        let lifecycle = self.lifecycle().ok_or(Error::NotReady(limits::BUSY_MS))?;
        if casemate_crypto::self_test::failure().is_some() && action != Action::ReadStatus {
            return Err(Error::SelfTestFailed);
        }
        match (action, lifecycle) {
            (Action::ReadStatus | Action::Random, _)
            | (Action::Initialize, Lifecycle::Uninitialized)
            | (Action::Activate | Action::RenewCertificate, Lifecycle::Initialized) => Ok(()),
            (Action::Initialize, _) => Err(Error::AlreadyInitialized),
            (Action::Activate, Lifecycle::Active) => Err(Error::AlreadyActivated),
            (_, Lifecycle::Active) => Ok(()),
            (_, Lifecycle::Initialized) => Err(Error::NotActivated),
            (_, Lifecycle::Uninitialized) => Err(Error::NotInitialized),
            (_, Lifecycle::Zeroized) => Err(Error::Zeroized),
        }
    }
}
