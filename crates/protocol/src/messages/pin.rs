//! Ties a reference to one object. Numbers come from a counter, which goes back when a cluster's disks are rolled back.
//!
//! From protocol version 2, [`ObjectReference::session`] of a token object may hold `kind (1) ‖ value (8)`. An older
//! HSM refuses such a request as malformed.

use bytes::Bytes;

use super::{Ask, Hkdf, MechanismUse, ObjectReference, Operation, Parameter, Verify};

/// The first version of the protocol that has pins.
pub const PROTOCOL_PINS: u32 = 2;

const FINGERPRINT: u8 = 1;
const ID: u8 = 2;

/// What the object under a number must be. For any other, the HSM answers as if the number were unused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Pin {
    /// The random value that the HSM returned with the number. It survives backups and replication.
    Fingerprint(u64),
    /// The first 8 bytes of the SHA-256 of its `CKA_ID`, big-endian.
    Id(u64),
}

/// The numbers and pins of one request.
pub type Pins = [Option<(u64, Pin)>; 3];

impl ObjectReference {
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

#[expect(clippy::wildcard_enum_match_arm, reason = "no other parameter names a key")]
fn key_in(mechanism: &mut Option<MechanismUse>) -> Option<&mut ObjectReference> {
    match mechanism.as_mut()?.parameter.as_mut()? {
        Parameter::Key(key) | Parameter::Hkdf(Hkdf { salt_key: Some(key), .. }) => Some(key),
        _ => None,
    }
}

impl Ask {
    /// Removes the pins, which leaves the request as protocol version 1 has it.
    #[expect(clippy::wildcard_enum_match_arm, reason = "an HSM refuses a pin that is left in")]
    pub fn take_pins(&mut self) -> Pins {
        let references = match self {
            Self::DestroyObject(it) | Self::ObjectSize(it) => [Some(it), None, None],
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
            _ => return Pins::default(),
        };
        references.map(|reference| {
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
    fn taking_the_pins_leaves_the_request_of_version_1() {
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
    fn a_session_object_and_a_malformed_pin_stay_as_they_are() {
        for (number, session) in [(0, &[1; 9][..]), (1, &[1; 8]), (1, &[1; 10]), (1, &[3; 9])] {
            let given = Ask::ObjectSize(ObjectReference { number, session: session.into() });
            let mut ask = given.clone();
            assert_eq!(ask.take_pins(), Pins::default());
            assert!(ask == given);
        }
    }
}
