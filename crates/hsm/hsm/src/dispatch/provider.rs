//! Answers requests from the provider port.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;

use casemate_crypto::Secret;
use casemate_protocol::Error;
use casemate_protocol::messages::provider::{self, Health, Operation, Stage};
use casemate_protocol::messages::{Answer, Ask, BackUp, Lifecycle, Pins, Reply};

use crate::commands::Change;
use crate::commands::members::check_admission;
use crate::commands::provider::{hsm_id, may_admit};
use crate::entropy::Time;
use crate::handlers::backup::{ancestry, create, escrow};
use crate::handlers::{custody, key_use, lifecycle, members, status};
use crate::runtime::context::{Caller, Context};
use crate::runtime::outcome::{Answered, Outcome};
use crate::runtime::reader::Reader;
use crate::state::provider::{Binding, is_managed};

impl Reader {
    /// Handles a request of the provider, whom the daemon has authenticated.
    #[must_use]
    pub fn handle_provider(&self, source: IpAddr, operation: Operation, now: Time) -> Outcome {
        self.without_login(source, now, |context| dispatch(context, operation).into())
    }

    /// Runs a handler for a request that came from outside the application port.
    fn without_login(
        &self,
        source: IpAddr,
        now: Time,
        handler: impl FnOnce(&Context<'_>) -> Outcome,
    ) -> Outcome {
        // Sampled before the state is loaded, so that a held lease covers that state.
        let contact = self.contact();
        let published = self.shared().state.load();

        let caller =
            Caller { source, certificate: None, exporter: [0; 32], nonce: [0; 32], log_in: None };
        handler(&Context {
            reader: self,
            state: &published.state,
            keyring: &published.keyring,
            caller: &caller,
            log_in: None,
            now,
            contact,
            needs_contact: Cell::new(false),
            sequence: 0,
            request: &bytes::Bytes::new(),
            sent_before: false,
            confirmed: false,
            approvals: &[],
            pins: Pins::default(),
            key_guards: RefCell::default(),
        })
    }

    /// Whether this is a new cluster that no installation has bound yet.
    #[must_use]
    pub fn is_unbound(&self) -> bool {
        self.lifecycle() == Some(Lifecycle::Uninitialized) && self.state().provider.is_none()
    }
}

fn dispatch(context: &Context<'_>, operation: Operation) -> Result<Outcome, Error> {
    match operation {
        Operation::Health(_) => Ok(Outcome::answer(Answer::Health(Box::new(health(context))))),
        Operation::Write(request) => write(context, request.change.ok_or(Error::UnknownRequest)?),
        _ if context.state.provider.is_none() => Err(Error::ProviderMissing),
        Operation::Csr(_) => lifecycle::csr(context).map(Outcome::answer),
        Operation::Initialize(request) => lifecycle::initialize(context, &request),
        Operation::BackUp(request) => back_up(context, request),
        Operation::CompareBackup(header) => ancestry::compare(context, &header),
        Operation::ExportEscrowSeeds(destination) => {
            let sealed = escrow::export_seeds(context.state, context.keyring, &destination)?;
            Ok(Outcome::answer(Answer::Rewrapped(sealed)))
        }
        Operation::ImportEscrowSeed(request) => import_escrow_seed(context, request),
        Operation::OfferBackup(_) | Operation::Restore(_) | Operation::ListDrilled(_) => {
            Err(Error::ClusterPresent)
        }
        // Files are the daemon's concern.
        Operation::Zeroize(_) => Err(Error::UnknownRequest),
    }
}

fn health(context: &Context<'_>) -> Health {
    let state = context.state;
    let reader = context.reader;
    let binding = state.provider.as_deref();
    let escrow = escrow::private_key(state, context.keyring);

    Health {
        stage: Stage::Member.into(),
        identity: state.members.get(reader.this().id).map(|hsm| hsm.descriptor.clone()),
        status: Some(status::status(reader, context.now)),
        authority: binding.map(|binding| binding.authority.clone()).unwrap_or_default(),
        managed: is_managed(state),
        closed: binding.is_some_and(|binding| binding.closed),
        has_majority: context.contact.is_held(),
        cluster_key: state.cluster.as_ref().map(|it| it.spki().to_vec()).unwrap_or_default(),
        escrow_key: escrow.map(|key| key.public_key().to_vec()).unwrap_or_default(),
        escrow_generation: binding.map_or(0, Binding::escrow_generation),
        recipient_key: binding.map(|binding| binding.escrow_key.clone()).unwrap_or_default(),
        // The daemon knows the system clocks.
        clock_ms: 0,
        monotonic_ms: state.time.max(context.now).0,
        protection: reader.this().protection.clone(),
        measurement: reader.measurement(),
        custody: custody::terms(state),
        // The daemon has the pool key.
        pool_key: Vec::new(),
        pool_signature: Vec::new(),
    }
}

fn write(context: &Context<'_>, mut change: provider::Change) -> Result<Outcome, Error> {
    if let provider::Change::RotateEscrowKey(request) = &mut change {
        request.seed = Secret::random(32).expose().to_vec();
    }

    let removed = if let provider::Change::RemoveHsm(request) = &change {
        Some(hsm_id(&request.hsm)?)
    } else {
        None
    };

    // A lagging HSM takes every admission in the log as valid, so an admission that would be
    // refused must not reach the log.
    if let provider::Change::AddHsm(admission) = &change {
        may_admit(context.state)?;
        let incarnation = context.reader.shared().secrets().incarnation();
        let now = context.state.time.max(context.now);
        check_admission(context.state, admission, incarnation, now)?;
    }

    let rewrapped = if let provider::Change::Rewrap(request) = &change {
        Some(escrow::rewrap(context.state, context.keyring, request)?)
    } else {
        None
    };

    let change = Change::Provider(Box::new(change));
    context.state.expect_supported(&change)?;
    // A rewrapped key leaves only after its audit entry is committed.
    let finish = move |reply: Reply| match (rewrapped, &reply.answer) {
        (Some(key), Some(Answer::Done(_))) => Answered::new(Reply::new(Answer::Rewrapped(key))),
        _ => Answered::new(reply),
    };

    let proposal = context.reader.propose_internal(change, context.now, finish);
    Ok(match removed {
        Some(id) => members::if_majority_remains(context, id, proposal),
        None => proposal,
    })
}

fn import_escrow_seed(
    context: &Context<'_>,
    mut request: provider::RotateEscrowKey,
) -> Result<Outcome, Error> {
    let Some(seed) = escrow::new_seed(context.state, context.keyring, &request.seed)? else {
        return Ok(Outcome::answer(Answer::Number(0)));
    };
    request.seed = seed.expose().to_vec();
    let change = Change::Provider(Box::new(provider::Change::RotateEscrowKey(request)));
    context.state.expect_supported(&change)?;
    Ok(context.reader.propose_internal(change, context.now, Answered::new))
}

fn back_up(context: &Context<'_>, request: provider::BackUp) -> Result<Outcome, Error> {
    if context.reader.lifecycle() != Some(Lifecycle::Active) {
        return Err(Error::NotActivated);
    }
    let provider::BackUp { backup, piece, local, after } = request;
    let request = BackUp { backup, piece, after, word: None };

    let outcome = if local && request.backup.is_empty() {
        Outcome::answer(create::begin(
            context.reader,
            &request.after,
            create::Source::Log,
            context.now,
        )?)
    } else {
        create::back_up(context, &request)?
    };

    Ok(match key_use::PendingKeyUse::of(context, &Ask::BackUp(request))? {
        Some(asked) => asked.count_outcome(context, outcome),
        None => outcome,
    })
}
