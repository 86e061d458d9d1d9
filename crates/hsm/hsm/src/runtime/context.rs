//! One request, its caller, and the state that its handler sees.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use casemate_crypto::digest;
use casemate_protocol::messages::{Approval, Ask, Pins, Reply, decode_request};
use casemate_protocol::{AttributeType, Error};
use prost::Message;

use super::authority::Authority;
use super::contact::Contact;
use super::outcome::{Answered, Outcome};
use super::reader::Reader;
use crate::commands::author::Author;
use crate::commands::quorum::approval::{Approvals, Guard};
use crate::commands::{Change, Request, objects};
use crate::entropy::Time;
use crate::limits;
use crate::permissions::Action;
use crate::sealing::keyring::Keyring;
use crate::state::State;
use crate::state::features::Feature;
use crate::state::login::source::Prefix;
use crate::state::login::{LogIn, LoginTime};
use crate::state::objects::object::Object;
use crate::state::retry_window::RequestId;

/// One request as received.
#[derive(Clone)]
pub struct Call {
    /// The sequence number in its frame.
    pub sequence: u64,
    /// The encoded message.
    pub request: Bytes,
    /// The time on this HSM.
    pub now: Time,
}

/// A connection's peer. The daemon establishes these facts; a request cannot claim them.
#[derive(Clone)]
pub struct Caller {
    /// The peer's address.
    pub source: IpAddr,
    /// SHA-256 of the client certificate, if one was used.
    pub certificate: Option<[u8; 32]>,
    /// The connection's TLS exporter (RFC 9266).
    pub exporter: [u8; 32],
    /// The nonce from this connection's server hello.
    pub nonce: [u8; 32],
    /// The connection's login, if any.
    pub log_in: Option<Arc<LogIn>>,
}

/// What a handler sees while it works on one request.
pub(crate) struct Context<'a> {
    pub(crate) reader: &'a Reader,
    pub(crate) state: &'a Arc<State>,
    pub(crate) keyring: &'a Arc<Keyring>,
    pub(crate) caller: &'a Caller,
    pub(crate) log_in: Option<&'a Arc<LogIn>>,
    pub(crate) now: Time,
    /// Sampled *before* `state` was loaded, so that a held lease covers that state.
    pub(crate) contact: Contact,
    /// Whether the request used a key that requires contact with the majority.
    pub(crate) needs_contact: Cell<bool>,
    pub(crate) sequence: u64,
    pub(crate) request: &'a Bytes,
    /// Whether the client has sent the request before, to this HSM or another one.
    pub(crate) sent_before: bool,
    /// Whether `state` includes everything that was committed when the request arrived (ReadIndex).
    pub(crate) confirmed: bool,
    /// The signed tokens that came with the request.
    pub(crate) approvals: &'a [Approval],
    /// Which objects the request's references must name.
    pub(crate) pins: Pins,
    pub(crate) key_guards: RefCell<KeyGuards>,
}

/// The quorums of the keys that a request has asked for so far.
#[derive(Default)]
pub(crate) struct KeyGuards {
    pub(crate) approved: Vec<Guard>,
    pub(crate) refused: Option<Guard>,
}

impl Context<'_> {
    /// Whether this HSM has lacked a majority for longer than an election takes, and may keep serving.
    pub(crate) fn serves_isolated(&self) -> bool {
        let lost = matches!(self.contact, Contact::Lost { ms } if ms >= limits::ISOLATED_MS);
        lost && !self.state.needs_majority() && self.check_isolation().is_ok()
    }

    /// Whether the caller is limited to what a KMS key store needs.
    pub(crate) fn is_restricted(&self) -> bool {
        self.log_in.is_some_and(|log_in| self.state.restricts(log_in.user))
    }

    /// Returns the times against which logins are checked.
    pub(crate) const fn moment(&self) -> LoginTime {
        LoginTime { now: self.now, expiry_clock: self.isolated_since() }
    }

    /// Returns when contact was lost, or the current time if it is held.
    pub(crate) const fn isolated_since(&self) -> Time {
        match self.contact {
            Contact::Held => self.now,
            Contact::Lost { ms } => Time(self.now.0.saturating_sub(ms)),
        }
    }

    /// Checks that this HSM has not lacked a majority for longer than the isolation limit.
    pub(crate) fn check_isolation(&self) -> Result<(), Error> {
        let Contact::Lost { ms } = self.contact else { return Ok(()) };
        let limit = self.state.isolation_limit_ms().max(limits::ISOLATED_MS);
        if ms > limit { Err(Error::IsolatedTooLong) } else { Ok(()) }
    }

    /// Checks that a key may be used with the current contact. A strict key also needs contact when the reply is sent.
    pub(crate) fn check_contact_for(&self, object: &Object) -> Result<(), Error> {
        if !self.state.needs_contact_for(object) {
            return Ok(());
        }
        self.needs_contact.set(true);
        if self.contact.is_held() { Ok(()) } else { Err(Error::MajorityNeeded) }
    }
}

impl State {
    /// Whether a key is strict. Its owner can make it so, and an admin can exempt it from the cluster's strictness.
    pub(crate) fn needs_contact_for(&self, object: &Object) -> bool {
        object.has(AttributeType::NeedsMajority)
            || self.needs_majority() && !object.has(AttributeType::WithoutMajority)
    }
}

impl Caller {
    /// Returns the origin under which this connection's login attempts are counted.
    pub(crate) const fn prefix(&self) -> Prefix {
        Prefix::new(self.source, self.certificate)
    }
}

impl Context<'_> {
    /// Returns the means to propose a command on the caller's behalf. The request is hashed only here, so that reads do
    /// not pay for it.
    pub(crate) fn author(&self) -> Authority {
        let author = self.log_in.map(|log_in| Author {
            user: log_in.user,
            role: log_in.role,
            epoch: log_in.epoch,
            log_in: log_in.id,
        });

        let request = self.log_in.map(|log_in| Request {
            id: RequestId { user: log_in.user, client: log_in.client, sequence: self.sequence },
            digest: request_digest(self.request),
            rest: None,
            approvals: Approvals {
                // Below the feature level the tokens are left out, because an older HSM could not
                // read a command that carries them.
                signed: if self.state.supports(Feature::Quorum) {
                    self.approvals.to_vec()
                } else {
                    Vec::new()
                },
                key_uses: self.key_guards.borrow().approved.clone(),
            },
        });

        // Applied time never decreases, so an HSM whose clock is behind proposes the state's time.
        let now = self.now.max(self.state.time);
        Authority { reader: self.reader.clone(), author, request, now }
    }

    /// Proposes a change on the caller's behalf.
    pub(crate) fn propose(&self, action: Action, change: Change) -> Outcome {
        self.author().propose(action, change)
    }

    /// Returns the original request, for handling it again.
    pub(crate) fn call(&self) -> Call {
        Call { sequence: self.sequence, request: self.request.clone(), now: self.now }
    }

    /// Answers a retried write with its first reply, if the retry window has all of it. The reply waits for propagation
    /// again, because the first attempt may have ended before that.
    pub(crate) fn repeated(&self, ask: &Ask) -> Option<Outcome> {
        let log_in = self.log_in?;
        let id = RequestId { user: log_in.user, client: log_in.client, sequence: self.sequence };
        match self.state.window.look_up(&id, &request_digest(self.request)) {
            Ok(None) => None,
            Ok(Some(reply)) => {
                let reply = Reply::decode(reply);
                let reply = reply.unwrap_or_else(|_error| Reply::error(Error::Internal));
                if reply.answer.as_ref().is_some_and(|answer| !objects::is_complete(ask, answer)) {
                    return Some(Outcome::error(Error::RequestTooOld));
                }
                Some(Outcome::Reply(Answered::new(reply).settled()))
            }
            Err(error) => Some(Outcome::error(error)),
        }
    }
}

/// The digest that identifies a retry. It covers the operation, but not the fields that vary between attempts.
fn request_digest(request: &Bytes) -> [u8; 32] {
    let ask = decode_request(request.clone()).map(|mut request| {
        // The pins are left out. The digest is replicated, so every release must compute the same.
        request.ask.as_mut().map(Ask::take_pins);
        casemate_protocol::messages::Request { ask: request.ask, ..Default::default() }
            .encode_to_vec()
    });
    digest::sha256(&[ask.as_deref().unwrap_or(request)])
}
