//! Ties a reference to one object. Numbers come from a counter, which goes back when a cluster's disks are rolled back.
//!
//! [`ObjectReference::session`] of a token object may hold a pin: `kind (1) ‖ value (8)`. [`PinnedRequest`] adds a pin
//! to the requests that hold a bare number.

use bytes::Bytes;
use prost::{Message, Oneof};

use super::{
    Ask, ExportReplica, Hkdf, KeyOpening, MechanismUse, ObjectReference, Operation, Parameter,
    QuorumAsk, QuorumRequest, ReplicaSubject, ShareObject, TokenRequest, Verify,
};

const FINGERPRINT: u8 = 1;
const ID: u8 = 2;

/// Identifies the object that a number is meant to name. If the number names another object, the
/// HSM answers as if the number were unused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Pin {
    /// The random value that the HSM returned with the number. It survives backups and replication.
    Fingerprint(u64),
    /// The first 8 bytes of the SHA-256 of the object's `CKA_ID`, big-endian.
    Id(u64),
}

/// The numbers and pins of one request.
pub type Pins = [Option<(u64, Pin)>; 3];

/// A request that names an object by its number, with that object's pin. [`ObjectReference::ask`] builds it.
#[derive(Clone, PartialEq, Message)]
pub struct PinnedRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pin: Bytes,
    #[prost(oneof = "NumberedAsk", tags = "2, 3, 4, 5, 6")]
    ask: Option<NumberedAsk>,
}

/// The requests that have a number in place of an [`ObjectReference`].
#[derive(Clone, PartialEq, Oneof)]
#[non_exhaustive]
pub enum NumberedAsk {
    /// [`Ask::ExportReplica`].
    #[prost(message, tag = "2")]
    Export(ExportReplica),
    /// [`Ask::ShareObject`].
    #[prost(message, tag = "3")]
    Share(ShareObject),
    /// [`QuorumAsk::GenerateToken`].
    #[prost(message, tag = "4")]
    GenerateToken(TokenRequest),
    /// [`QuorumAsk::OpenKey`].
    #[prost(message, tag = "5")]
    OpenKey(KeyOpening),
    /// [`QuorumAsk::CloseKey`].
    #[prost(uint64, tag = "6")]
    CloseKey(u64),
}

impl NumberedAsk {
    /// Returns the object's number, which is 0 if there is none, and the request without a pin.
    fn into_parts(self) -> (u64, Ask) {
        let quorum = |ask| Ask::Quorum(QuorumRequest { ask: Some(ask) });
        match self {
            Self::Export(it) => match it.subject {
                Some(ReplicaSubject::Key(key)) => (key, Ask::ExportReplica(it)),
                Some(ReplicaSubject::User(_)) | None => (0, Ask::ExportReplica(it)),
            },
            Self::Share(it) => (it.object, Ask::ShareObject(it)),
            Self::GenerateToken(it) => (it.key, quorum(QuorumAsk::GenerateToken(it))),
            Self::OpenKey(it) => (it.key, quorum(QuorumAsk::OpenKey(it))),
            Self::CloseKey(key) => (key, quorum(QuorumAsk::CloseKey(key))),
        }
    }
}

impl PinnedRequest {
    /// Returns the object's number with its pin, and the request without the pin. `None` if this
    /// request is malformed.
    fn parts(&self) -> Option<((u64, Pin), Ask)> {
        let (number, ask) = self.ask.clone()?.into_parts();
        let pin = ObjectReference { number, session: self.pin.clone() }.pin()?;
        Some(((number, pin), ask))
    }
}

impl ObjectReference {
    /// Builds a request from this object's number, and attaches its pin.
    #[must_use]
    pub fn ask(self, build: impl FnOnce(u64) -> NumberedAsk) -> Ask {
        let ask = build(self.number);
        match self.pin() {
            Some(_) => Ask::Pinned(PinnedRequest { pin: self.session, ask: Some(ask) }),
            None => ask.into_parts().1,
        }
    }

    /// A reference to a token object.
    #[must_use]
    pub fn token(number: u64, pin: Option<Pin>) -> Self {
        let encode = |pin| {
            let (kind, value) = match pin {
                Pin::Fingerprint(value) => (FINGERPRINT, value),
                Pin::Id(value) => (ID, value),
            };
            Bytes::from([&[kind][..], &value.to_be_bytes()].concat())
        };
        Self { number, session: pin.map(encode).unwrap_or_default() }
    }

    /// The pin of a token object, if it has a well-formed one.
    #[must_use]
    pub fn pin(&self) -> Option<Pin> {
        let (kind, value) = self.session.split_first().filter(|_| self.number != 0)?;
        let value = u64::from_be_bytes(value.try_into().ok()?);
        match *kind {
            FINGERPRINT => Some(Pin::Fingerprint(value)),
            ID => Some(Pin::Id(value)),
            _ => None,
        }
    }
}

/// Returns the key that a mechanism's parameter names, if there is one.
#[expect(clippy::wildcard_enum_match_arm, reason = "no other parameter names a key")]
fn key_in(mechanism: &mut Option<MechanismUse>) -> Option<&mut ObjectReference> {
    match mechanism.as_mut()?.parameter.as_mut()? {
        Parameter::Key(key) | Parameter::Hkdf(Hkdf { salt_key: Some(key), .. }) => Some(key),
        _ => None,
    }
}

impl Ask {
    /// Returns the references to objects in this request.
    #[expect(clippy::wildcard_enum_match_arm, reason = "an HSM refuses a pin that is left in")]
    pub fn references(&mut self) -> [Option<&mut ObjectReference>; 3] {
        match self {
            Self::DestroyObject(it) | Self::DiscardObject(it) | Self::ObjectSize(it) => {
                [Some(it), None, None]
            }
            Self::CopyObject(it) | Self::SetAttributes(it) => [it.object.as_mut(), None, None],
            Self::GetAttributes(it) => [it.object.as_mut(), None, None],
            Self::AttestKey(it) => [it.key.as_mut(), None, None],
            Self::Sign(it)
            | Self::Encrypt(it)
            | Self::Decrypt(it)
            | Self::Verify(Verify { operation: Some(it), .. }) => {
                let Operation { key, mechanism, .. } = it;
                [key.as_mut(), key_in(mechanism), None]
            }
            Self::WrapKey(it) => {
                [it.wrapping_key.as_mut(), it.key.as_mut(), key_in(&mut it.mechanism)]
            }
            Self::UnwrapKey(it) | Self::Decapsulate(it) => {
                [it.unwrapping_key.as_mut(), key_in(&mut it.mechanism), None]
            }
            Self::DeriveKey(it) | Self::Encapsulate(it) => {
                [it.base_key.as_mut(), key_in(&mut it.mechanism), None]
            }
            _ => [None, None, None],
        }
    }

    /// Removes and returns the pins, which leaves the request with bare numbers.
    pub fn take_pins(&mut self) -> Pins {
        if let Self::Pinned(request) = self {
            let Some((pin, ask)) = request.parts() else { return Pins::default() };
            *self = ask;
            return [Some(pin), None, None];
        }

        // Only a well-formed pin is removed. A session object's sealed form stays in the request.
        self.references().map(|reference| {
            let reference = reference?;
            let pin = reference.pin()?;
            reference.session = Bytes::new();
            Some((reference.number, pin))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::DeriveKey;

    #[test]
    fn taking_the_pins_leaves_bare_numbers() {
        let derive = |base, other| {
            let parameter = Some(Parameter::Key(ObjectReference::token(2, other)));
            Ask::DeriveKey(DeriveKey {
                base_key: Some(ObjectReference::token(1, base)),
                mechanism: Some(MechanismUse { parameter, ..MechanismUse::default() }),
                template: None,
            })
        };
        let (base, other) = (Pin::Id(7), Pin::Fingerprint(u64::MAX));
        let mut ask = derive(Some(base), Some(other));
        assert_eq!(ask.take_pins(), [Some((1, base)), Some((2, other)), None]);
        assert!(ask == derive(None, None));
    }

    #[test]
    fn taking_the_pin_unwraps_a_pinned_request() {
        let close = |pin| ObjectReference::token(5, pin).ask(NumberedAsk::CloseKey);
        let mut ask = close(Some(Pin::Id(7)));
        assert!(matches!(ask, Ask::Pinned(_)));
        assert_eq!(ask.take_pins(), [Some((5, Pin::Id(7))), None, None]);
        assert!(ask == close(None) && matches!(ask, Ask::Quorum(_)));
    }

    #[test]
    fn a_session_object_and_a_malformed_pin_stay_as_they_are() {
        for (number, session) in [(0, &[1; 9][..]), (1, &[1; 8]), (1, &[1; 10]), (1, &[3; 9])] {
            let given = Ask::ObjectSize(ObjectReference { number, session: session.into() });
            let mut ask = given.clone();
            assert_eq!(ask.take_pins(), Pins::default());
            assert!(ask == given);
        }
    }
}
