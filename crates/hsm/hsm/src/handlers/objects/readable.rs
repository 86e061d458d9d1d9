//! What a caller can read of an object. Reads and searches both decide here, so that a search finds whatever can be
//! read, and is no oracle for anything else.

use casemate_crypto::Secret;
use casemate_protocol::{AttributeType, Error, Role};

use super::access::conceals;
use crate::state::State;
use crate::state::login::LogIn;
use crate::state::objects::key::OpenKey;
use crate::state::objects::object::{Header, Object};
use crate::state::objects::{material, public_key};

/// An attribute that the caller may read.
pub(super) enum Readable {
    Value(Vec<u8>),
    /// [`of_key`] has the value, if there is one.
    InKey(AttributeType),
}

/// Finds an attribute of an object that is visible to the caller.
///
/// # Errors
/// [`Error::AttributeTypeInvalid`] if the object lacks it; [`Error::AttributeSensitive`] if the caller may not read it.
pub(super) fn locate(
    state: &State,
    log_in: Option<&LogIn>,
    (object, header): (&Object, &Header),
    number: u64,
) -> Result<Readable, Error> {
    let unknown = Error::AttributeTypeInvalid(number);
    let attribute = AttributeType::from_number(number).ok_or(unknown)?;
    if attribute == AttributeType::SharedUsers {
        return header.shared_names(&state.users).map(Readable::Value).ok_or(unknown);
    }

    // A private key returns its public point, as an extension: otherwise pkcs11-provider needs a
    // public key object with the same `CKA_ID`.
    let may_need_key = attribute.may_need_key(header.class);
    let is_extension = may_need_key && attribute == AttributeType::EcPoint;
    if !attribute.row().classes.contains(header.class) && !is_extension {
        return Err(unknown);
    }

    let is_hidden = attribute.is_key_material(header.class) && !reveals(state, log_in, object);
    if is_hidden || conceals(state, log_in, object, number) {
        return Err(Error::AttributeSensitive(number));
    }

    // Not every private key stores its public key, which pkcs11-provider needs for a CSR.
    match header.visible(object.number(), attribute) {
        Some(value) => Ok(Readable::Value(value)),
        None if may_need_key => Ok(Readable::InKey(attribute)),
        None => Err(unknown),
    }
}

/// Whether the caller may read a key's material.
fn reveals(state: &State, log_in: Option<&LogIn>, object: &Object) -> bool {
    let is_open = !state.wrapped_keys_only
        && !object.has(AttributeType::Sensitive)
        && object.has(AttributeType::Extractable)
        && !object.has_quorum();
    let is_owner = |log_in: &LogIn| {
        log_in.role == Role::CryptoUser
            && object.owner() == log_in.user
            && !state.restricts(log_in.user)
    };
    is_open && log_in.is_some_and(is_owner)
}

/// Returns the value of a [`Readable::InKey`].
pub(super) fn of_key(key: &OpenKey, attribute: AttributeType) -> Option<Secret> {
    let public = match attribute {
        AttributeType::EcPoint => key.ec_point(),
        AttributeType::PublicKeyInfo => public_key::of_private(key),
        _ => return material::secret_value(key, attribute),
    };
    public.map(|value| Secret::from_slice(&value))
}
