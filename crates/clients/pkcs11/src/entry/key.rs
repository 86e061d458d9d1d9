//! Key management functions.

use casemate_sdk::Functions;
use cryptoki_sys as ck;

use super::copied;
use crate::abi::{self, Capacity, Output, Place, enter_session};
use crate::attributes;
use crate::code::{Code, Result};
use crate::functions::key::{self, Wrapped};
use crate::mechanism;

pub(crate) unsafe extern "C" fn C_GenerateKey(
    session: ck::CK_SESSION_HANDLE,
    mechanism: ck::CK_MECHANISM_PTR,
    template: ck::CK_ATTRIBUTE_PTR,
    count: ck::CK_ULONG,
    handle: ck::CK_OBJECT_HANDLE_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let (number, chosen, template) = unsafe {
            let number = abi::read(mechanism.cast_const())?.mechanism;
            let chosen = mechanism::read(token, mechanism, Functions::GENERATE);
            (number, chosen, attributes::read(template, count))
        };
        let chosen = chosen.map_err(|code| match &template {
            Ok(template) if key::is_vendor_hmac_generation(number, template) => {
                code.instead_of(Code::MECHANISM_INVALID, ck::CKR_TEMPLATE_INCONSISTENT)
            }
            _ => code,
        })?;
        // SAFETY: the caller's contract.
        let (template, place) = (template?, unsafe { Place::new(handle) }?);
        place.set(key::generate(token, session, chosen, template)?);
        Ok(())
    })
}

pub(crate) unsafe extern "C" fn C_GenerateKeyPair(
    session: ck::CK_SESSION_HANDLE,
    mechanism: ck::CK_MECHANISM_PTR,
    public: ck::CK_ATTRIBUTE_PTR,
    public_count: ck::CK_ULONG,
    private: ck::CK_ATTRIBUTE_PTR,
    private_count: ck::CK_ULONG,
    public_handle: ck::CK_OBJECT_HANDLE_PTR,
    private_handle: ck::CK_OBJECT_HANDLE_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let (chosen, public, private, places) = unsafe {
            let chosen = mechanism::read(token, mechanism, Functions::GENERATE_KEY_PAIR)?;
            let places = (Place::new(public_handle)?, Place::new(private_handle)?);
            let public = attributes::read(public, public_count)?;
            (chosen, public, attributes::read(private, private_count)?, places)
        };
        let created = key::generate_pair(token, session, chosen, public, private)?;
        places.0.set(created.0);
        places.1.set(created.1);
        Ok(())
    })
}

pub(crate) unsafe extern "C" fn C_WrapKey(
    session: ck::CK_SESSION_HANDLE,
    mechanism: ck::CK_MECHANISM_PTR,
    wrapping_key: ck::CK_OBJECT_HANDLE,
    key: ck::CK_OBJECT_HANDLE,
    wrapped: ck::CK_BYTE_PTR,
    wrapped_length: ck::CK_ULONG_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let (chosen, output) = unsafe {
            let chosen = mechanism::read(token, mechanism, Functions::WRAP)?;
            (chosen, Output::new(wrapped, wrapped_length)?)
        };
        key::wrap(token, session, chosen, (wrapping_key, key), &output)
    })
}

/// Reads a wrapped key or a KEM ciphertext, which may not be NULL.
unsafe fn wrapped(
    key: ck::CK_OBJECT_HANDLE,
    pointer: *const u8,
    length: ck::CK_ULONG,
) -> Result<Wrapped> {
    if pointer.is_null() {
        return Err(Code::ARGUMENTS_BAD);
    }
    // SAFETY: the caller's contract.
    Ok(Wrapped { key, bytes: unsafe { copied(pointer, length) }? })
}

pub(crate) unsafe extern "C" fn C_UnwrapKey(
    session: ck::CK_SESSION_HANDLE,
    mechanism: ck::CK_MECHANISM_PTR,
    unwrapping_key: ck::CK_OBJECT_HANDLE,
    wrapped_key: ck::CK_BYTE_PTR,
    wrapped_length: ck::CK_ULONG,
    template: ck::CK_ATTRIBUTE_PTR,
    count: ck::CK_ULONG,
    handle: ck::CK_OBJECT_HANDLE_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let (chosen, wrapped, template, place) = unsafe {
            let chosen = mechanism::read(token, mechanism, Functions::UNWRAP)?;
            let wrapped = wrapped(unwrapping_key, wrapped_key, wrapped_length)?;
            (chosen, wrapped, attributes::read(template, count)?, Place::new(handle)?)
        };
        place.set(key::unwrap(token, session, chosen, wrapped, template)?);
        Ok(())
    })
}

pub(crate) unsafe extern "C" fn C_DeriveKey(
    session: ck::CK_SESSION_HANDLE,
    mechanism: ck::CK_MECHANISM_PTR,
    base_key: ck::CK_OBJECT_HANDLE,
    template: ck::CK_ATTRIBUTE_PTR,
    count: ck::CK_ULONG,
    handle: ck::CK_OBJECT_HANDLE_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let (chosen, template, place) = unsafe {
            let chosen = mechanism::read(token, mechanism, Functions::DERIVE)?;
            (chosen, attributes::read(template, count)?, Place::new(handle)?)
        };
        place.set(key::derive(token, session, chosen, base_key, template)?);
        Ok(())
    })
}

pub(crate) unsafe extern "C" fn C_EncapsulateKey(
    session: ck::CK_SESSION_HANDLE,
    mechanism: ck::CK_MECHANISM_PTR,
    public_key: ck::CK_OBJECT_HANDLE,
    template: ck::CK_ATTRIBUTE_PTR,
    count: ck::CK_ULONG,
    ciphertext: ck::CK_BYTE_PTR,
    ciphertext_length: ck::CK_ULONG_PTR,
    handle: ck::CK_OBJECT_HANDLE_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let (chosen, template, output) = unsafe {
            let chosen = mechanism::read(token, mechanism, Functions::ENCAPSULATE)?;
            let output = Output::new(ciphertext, ciphertext_length)?;
            (chosen, attributes::read(template, count)?, output)
        };
        // Check the buffer first, so that a length query creates no key.
        if output.check_capacity(key::ciphertext_bytes(token, public_key)?)? == Capacity::Queried {
            return Ok(());
        }
        // SAFETY: the caller's contract.
        let place = unsafe { Place::new(handle) }?;
        let (ciphertext, created) = key::encapsulate(token, session, chosen, public_key, template)?;
        output.write(&ciphertext)?;
        place.set(created);
        Ok(())
    })
}

pub(crate) unsafe extern "C" fn C_DecapsulateKey(
    session: ck::CK_SESSION_HANDLE,
    mechanism: ck::CK_MECHANISM_PTR,
    private_key: ck::CK_OBJECT_HANDLE,
    template: ck::CK_ATTRIBUTE_PTR,
    count: ck::CK_ULONG,
    ciphertext: ck::CK_BYTE_PTR,
    ciphertext_length: ck::CK_ULONG,
    handle: ck::CK_OBJECT_HANDLE_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let (chosen, wrapped, template, place) = unsafe {
            let chosen = mechanism::read(token, mechanism, Functions::DECAPSULATE)?;
            let wrapped = wrapped(private_key, ciphertext, ciphertext_length)?;
            (chosen, wrapped, attributes::read(template, count)?, Place::new(handle)?)
        };
        place.set(key::decapsulate(token, session, chosen, wrapped, template)?);
        Ok(())
    })
}
