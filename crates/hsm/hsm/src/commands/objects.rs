//! The commands that create, modify and destroy objects.
//!
//! `apply` repeats the handler's checks at the command's index: the author's role, ownership, that the object still has
//! the generation that the proposer saw, and the rule of each changed attribute. Key material stays sealed throughout.

use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_protocol::identity::{Generation, LogInId, ObjectId, ObjectNumber};
use casemate_protocol::messages::{
    Answer, Ask, Empty, Encapsulated, MadeObject, MadePair, ObjectReference,
};
use casemate_protocol::{AttributeType, Error, Role};

use super::author::Author;
use super::quorum::approvers::check_new_key;
use crate::limits;
use crate::permissions::{Action, Asker, permits};
use crate::state::State;
use crate::state::features::Feature;
use crate::state::objects::object::Object;
use crate::state::objects::rules::{Modifier, check_transition, forgets_trust};
use crate::state::objects::session_floors::DESTROYED;

/// An encoded object: sealed, or plain if it has no secrets.
pub(crate) struct Sealed {
    pub(crate) sealed: bool,
    pub(crate) bytes: Vec<u8>,
}

impl Sealed {
    /// Reads a flag from the header, which is not encrypted.
    pub(crate) fn has(&self, flag: AttributeType) -> bool {
        let object = Object::new(ObjectNumber(0), self.sealed, self.bytes.clone());
        object.is_ok_and(|object| object.has(flag))
    }
}

pub(crate) enum ObjectCommand {
    /// One new token object.
    Create(Sealed),
    /// Two new token objects: public and private key.
    CreatePair(Sealed, Sealed),
    /// Replaces a token object with its next generation, which has other attributes.
    Replace { number: ObjectNumber, object: Sealed },
    /// Destroys a token object.
    Destroy { number: ObjectNumber },
    /// Invalidates older generations of a session object that was restricted or destroyed.
    SessionFloor { log_in: LogInId, object: ObjectId, floor: Generation },
    /// Extends the retention of the author's session floors, because the ticket is being renewed.
    KeepSessionFloors,
}

pub(super) fn encode_sealed(object: &Sealed, writer: &mut Writer) {
    writer.u8(u8::from(object.sealed)).bytes(&object.bytes);
}

pub(super) fn decode_sealed(reader: &mut Reader<'_>) -> Result<Sealed, CanonicalError> {
    let sealed = reader.u8()? == 1;
    Ok(Sealed { sealed, bytes: reader.bytes()?.to_vec() })
}

impl ObjectCommand {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        match self {
            Self::Create(object) => {
                writer.u8(1);
                encode_sealed(object, writer);
            }
            Self::CreatePair(public, private) => {
                writer.u8(2);
                encode_sealed(public, writer);
                encode_sealed(private, writer);
            }
            Self::Replace { number, object } => {
                writer.u8(3).u64(number.0);
                encode_sealed(object, writer);
            }
            Self::Destroy { number } => {
                writer.u8(4).u64(number.0);
            }
            Self::SessionFloor { log_in, object, floor } => {
                writer.u8(5).fixed(log_in.as_bytes()).fixed(object.as_bytes()).u64(floor.0);
            }
            Self::KeepSessionFloors => {
                writer.u8(6);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        match reader.u8()? {
            1 => Ok(Self::Create(decode_sealed(reader)?)),
            2 => {
                let public = decode_sealed(reader)?;
                Ok(Self::CreatePair(public, decode_sealed(reader)?))
            }
            3 => {
                let number = ObjectNumber(reader.u64()?);
                Ok(Self::Replace { number, object: decode_sealed(reader)? })
            }
            4 => Ok(Self::Destroy { number: ObjectNumber(reader.u64()?) }),
            5 => Ok(Self::SessionFloor {
                log_in: LogInId::from_bytes(reader.fixed()?),
                object: ObjectId::from_bytes(reader.fixed()?),
                floor: Generation(reader.u64()?),
            }),
            6 => Ok(Self::KeepSessionFloors),
            _ => Err(CanonicalError::Value),
        }
    }

    /// Validates the change against `state` and applies it. On error the state is unchanged.
    pub(crate) fn apply(self, state: &mut State, author: &Author) -> Result<Answer, Error> {
        match self {
            Self::Create(object) => {
                check_capacity(state, 1)?;
                let object = new_object(state, author, object)?;
                Ok(Answer::Made(made(insert(state, object))))
            }
            Self::CreatePair(public, private) => {
                check_capacity(state, 2)?;
                // Both halves are checked before either is inserted, so that an error changes nothing.
                let public = new_object(state, author, public)?;
                let private = new_object(state, author, private)?;

                let public = Some(made(insert(state, public)));
                let private = Some(made(insert(state, private)));
                Ok(Answer::PairMade(MadePair { public, private }))
            }
            Self::Replace { number, object } => replace(state, author, number, object),
            Self::Destroy { number } => destroy(state, author, number),
            Self::SessionFloor { log_in, object, floor } => {
                permits(Asker::from(Some(author.role)), Action::ManageObjects)?;
                if log_in != author.log_in {
                    return Err(Error::RoleRefused);
                }

                raise_session_floor(state, (log_in, object), floor);
                Ok(Answer::Done(Empty {}))
            }
            Self::KeepSessionFloors => {
                permits(Asker::from(Some(author.role)), Action::ManageObjects)?;
                let until = state.time.after_ms(limits::REVOCATION_MS);
                state.objects.session_floors.keep_until(author.log_in, until);
                Ok(Answer::Done(Empty {}))
            }
        }
    }
}

/// Invalidates the generations of a session object below `floor`.
pub(super) fn raise_session_floor(
    state: &mut State,
    (log_in, object): (LogInId, ObjectId),
    floor: Generation,
) {
    let until = state.time.after_ms(limits::REVOCATION_MS);
    let has_ranges = state.supports(Feature::DestroyedRanges);
    let floors = &mut state.objects.session_floors;
    let is_first = !floors.has(log_in);
    if floor == DESTROYED && has_ranges {
        floors.destroy((log_in, object), until);
    } else {
        floors.raise((log_in, object), floor, until);
    }

    let limits = (limits::SESSION_FLOORS_MAX, limits::SESSION_FLOORS_TOTAL_MAX);
    if let Some(crowded) = floors.beyond_limits(log_in, limits) {
        if !has_ranges {
            floors.forget_oldest(crowded);
        } else if !floors.make_room(crowded) {
            floors.forget_oldest(crowded);
            state.revoke(crowded, until);
        }
    }
    if is_first {
        state.end_surplus_idle_log_ins();
    }
}

/// Combines the result of `apply` with the part of the reply that the proposer computed: the session half of a key
/// pair, a KEM ciphertext, or a session object's new blob.
pub(crate) fn complete_answer(rest: Option<Answer>, made: Answer) -> Answer {
    match (rest, made) {
        (Some(Answer::PairMade(MadePair { public: None, private })), Answer::Made(public)) => {
            Answer::PairMade(MadePair { public: Some(public), private })
        }
        (Some(Answer::PairMade(MadePair { public, .. })), Answer::Made(private)) => {
            Answer::PairMade(MadePair { public, private: Some(private) })
        }
        (Some(Answer::Encapsulated(rest)), Answer::Made(made)) => {
            Answer::Encapsulated(Encapsulated { made: Some(made), ..rest })
        }
        (Some(Answer::Made(session)), Answer::Done(_)) => Answer::Made(session),
        // There is no other part, or the reply is already complete.
        (_, made) => made,
    }
}

/// Whether a remembered reply is complete. If the command did not carry the proposer's part
/// ([`Feature::CompleteReplies`]), only the proposer had it.
pub(crate) fn is_complete(ask: &Ask, answer: &Answer) -> bool {
    match (ask, answer) {
        (Ask::GenerateKeyPair(_) | Ask::Encapsulate(_), Answer::Made(_)) => false,
        (Ask::SetAttributes(request), Answer::Done(_)) => {
            request.object.as_ref().is_none_or(|object| object.session.is_empty())
        }
        _ => true,
    }
}

pub(super) fn check_capacity(state: &State, more: usize) -> Result<(), Error> {
    let full = state.objects.len().saturating_add(more) > limits::OBJECTS_MAX;
    if full { Err(Error::ObjectLimit) } else { Ok(()) }
}

/// Decodes an object from a command, under the given number.
fn read(object: Sealed, number: ObjectNumber) -> Result<Object, Error> {
    Object::new(number, object.sealed, object.bytes)
        .map_err(|_error: CanonicalError| Error::Internal)
}

/// Checks that the author may create a token object with this header, and returns the object
/// unchanged.
fn new_object(state: &State, author: &Author, object: Sealed) -> Result<Sealed, Error> {
    permits(Asker::from(Some(author.role)), Action::ManageObjects)?;
    let read_once =
        read(Sealed { sealed: object.sealed, bytes: object.bytes.clone() }, ObjectNumber(0))?;
    let legal = read_once.owner() == author.user
        && read_once.has(AttributeType::Token)
        && !read_once.has(AttributeType::Trusted)
        && !read_once.has(AttributeType::WithoutMajority)
        && read_once.header().generation == Generation(1);
    if read_once.has_quorum() {
        check_new_key(state, &read_once.header())?;
    }
    if legal { Ok(object) } else { Err(Error::RoleRefused) }
}

pub(super) fn insert(state: &mut State, object: Sealed) -> ObjectNumber {
    let number = state.objects.next_number();
    if let Ok(object) = read(object, number) {
        state.objects.insert(object);
    }
    number
}

pub(super) fn made(number: ObjectNumber) -> MadeObject {
    let object = ObjectReference { number: number.0, session: bytes::Bytes::new() };
    MadeObject { object: Some(object), ..MadeObject::default() }
}

fn replace(
    state: &mut State,
    author: &Author,
    number: ObjectNumber,
    object: Sealed,
) -> Result<Answer, Error> {
    let old = state.objects.get(number).ok_or(Error::ObjectNotFound)?;

    let modifier = match author.role {
        Role::Admin => {
            permits(Asker::from(Some(author.role)), Action::TrustKeys)?;
            Modifier::Admin
        }
        Role::UnactivatedAdmin | Role::CryptoUser | Role::ApplianceUser | Role::Auditor => {
            permits(Asker::from(Some(author.role)), Action::ManageObjects)?;
            if old.owner() != author.user {
                return Err(if old.is_for(author.user) {
                    Error::NotOwner
                } else {
                    Error::ObjectNotFound
                });
            }
            Modifier::Owner
        }
    };

    let before = old.header();
    let new = read(object, number)?;
    let after = new.header();
    let follows = after.id == before.id
        && after.owner == before.owner
        && after.shared_with == before.shared_with
        && after.generation.0 == before.generation.0.saturating_add(1)
        && new.is_sealed() == old.is_sealed();
    if !follows {
        // A concurrent write changed the object. The retry starts from the new generation.
        return Err(Error::Busy(0));
    }

    check_transition(&before, &after, modifier)?;
    if state.supports(Feature::FormerTrust) && forgets_trust(&before, &after) {
        return Err(Error::AttributeReadOnly(AttributeType::WasTrusted.number()));
    }

    state.objects.insert(new);
    Ok(Answer::Done(Empty {}))
}

fn destroy(state: &mut State, author: &Author, number: ObjectNumber) -> Result<Answer, Error> {
    permits(Asker::from(Some(author.role)), Action::ManageObjects)?;
    let object = state.objects.get(number).ok_or(Error::ObjectNotFound)?;
    if object.owner() != author.user {
        return Err(if object.is_for(author.user) {
            Error::NotOwner
        } else {
            Error::ObjectNotFound
        });
    }
    if !object.has(AttributeType::Destroyable) {
        return Err(Error::ActionProhibited);
    }

    state.objects.remove(number);
    state.objects.gcm_usage.forget(number);
    Ok(Answer::Done(Empty {}))
}
