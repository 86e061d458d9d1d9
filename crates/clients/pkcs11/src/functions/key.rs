//! Keys: generated, wrapped, unwrapped, derived, encapsulated (PKCS#11 3.2 §5.18).

use std::sync::atomic::Ordering;
use std::time::Instant;

use casemate_sdk::{AttributeType, Attributes, Buffer, Object};
use cryptoki_sys as ck;

use super::object::{adopt, cache_key_info, check_writes};
use crate::abi::{Capacity, Output};
use crate::code::{Code, Result};
use crate::mechanism::Chosen;
use crate::objects::Objects;
use crate::operations::{KeptWrap, WrapRequest};
use crate::profile;
use crate::sessions::Session;
use crate::token::Token;
use crate::ulong::narrow;

/// `C_GenerateKey`
pub(crate) fn generate(
    token: &Token,
    session: &Session,
    chosen: Chosen,
    template: Attributes,
) -> Result<ck::CK_OBJECT_HANDLE> {
    check_writes(session, &template)?;
    adopt(token, session, token.client.generate_key_with(chosen, template)?)
}

/// Whether a vendor's mechanism is asked for an HMAC key. Go's crypto11 tries nShield's mechanisms first, and goes on to
/// `CKM_GENERIC_SECRET_KEY_GEN` only if the error blames the template.
pub(crate) fn is_vendor_hmac_generation(
    mechanism: ck::CK_MECHANISM_TYPE,
    template: &Attributes,
) -> bool {
    const HMAC_TYPES: [ck::CK_KEY_TYPE; 5] = [
        ck::CKK_SHA_1_HMAC,
        ck::CKK_SHA224_HMAC,
        ck::CKK_SHA256_HMAC,
        ck::CKK_SHA384_HMAC,
        ck::CKK_SHA512_HMAC,
    ];
    let key_type = template.number(AttributeType::KeyType).map(narrow);
    mechanism >= ck::CKM_VENDOR_DEFINED && key_type.is_some_and(|it| HMAC_TYPES.contains(&it))
}

/// `C_GenerateKeyPair`
pub(crate) fn generate_pair(
    token: &Token,
    session: &Session,
    chosen: Chosen,
    public: Attributes,
    private: Attributes,
) -> Result<(ck::CK_OBJECT_HANDLE, ck::CK_OBJECT_HANDLE)> {
    check_writes(session, &public)?;
    check_writes(session, &private)?;
    let ticket = token.prefetch.ticket(Instant::now());
    let (public, private) =
        token.client.generate_key_pair_with_attributes(chosen, public, private)?;

    let public = (adopt(token, session, public.object.clone())?, public);
    let private = (adopt(token, session, private.object.clone())?, private);
    let handles = (public.0, private.0);

    // A session key has its attributes in its handle.
    let mut stored = vec![public, private];
    stored.retain(|(handle, _)| !Objects::is_session_object(*handle));
    cache_key_info(token, &stored);
    token.prefetch.keep_new(ticket, stored);
    Ok(handles)
}

/// `C_WrapKey`. Only the HSM knows the length of the result, so a length query wraps, and the session keeps the result
/// for the call that follows.
pub(crate) fn wrap(
    token: &Token,
    session: &Session,
    mut chosen: Chosen,
    handles: (ck::CK_OBJECT_HANDLE, ck::CK_OBJECT_HANDLE),
    output: &Output,
) -> Result<()> {
    let (wrapping, key) = handles;
    let kept = session.active().wrapped.take();
    let (wrapping, _) = token.key(wrapping).map_err(|code| {
        code.instead_of(Code::KEY_HANDLE_INVALID, ck::CKR_WRAPPING_KEY_HANDLE_INVALID)
    })?;
    let key = token.objects.get(key, Code::KEY_HANDLE_INVALID)?;
    let requested_iv = chosen.request_iv(token);

    // A key can use a zero IV only once, so a call that returns no more than the length must not spend it.
    if let Some(measuring) = chosen.without_zero_iv() {
        let length = token.client.wrap_key(&wrapping, measuring, &key)?.data.len();
        if output.check_capacity(length)? == Capacity::Queried {
            return Ok(());
        }
    }

    let request = WrapRequest {
        mechanism: chosen.into(),
        handles,
        login_generation: token.client.login_generation(),
        writes: token.writes.load(Ordering::Acquire),
    };
    let sent = Instant::now();
    let kept = if let Some(kept) = kept.filter(|kept| kept.answers(&request, sent)) {
        kept
    } else {
        let result = token.client.wrap_key(&wrapping, request.mechanism.clone(), &key)?;
        KeptWrap { request, sent, result }
    };

    let capacity = output.check_capacity(kept.result.data.len());
    if capacity != Ok(Capacity::Fits) {
        session.active().wrapped = Some(kept);
        return capacity.map(drop);
    }

    let wrapped = kept.result;
    if let Some(buffer) = requested_iv {
        token.ivs.deliver(buffer, wrapped.iv.as_deref())?;
    }
    output.write(&wrapped.data)
}

/// A wrapped key or KEM ciphertext, with the handle of the key that decrypts it.
pub(crate) struct Wrapped {
    pub(crate) key: ck::CK_OBJECT_HANDLE,
    pub(crate) bytes: Buffer,
}

/// `C_UnwrapKey`
pub(crate) fn unwrap(
    token: &Token,
    session: &Session,
    chosen: Chosen,
    wrapped: Wrapped,
    template: Attributes,
) -> Result<ck::CK_OBJECT_HANDLE> {
    let unwrapped = parent_key(token, session, wrapped.key, &template).and_then(|key| {
        Ok(profile::unwrap_key(&token.client, &key, &chosen.into(), wrapped.bytes, template)?)
    });
    let unwrapped = unwrapped.map_err(|code| match code.0 {
        ck::CKR_KEY_HANDLE_INVALID => Code(ck::CKR_UNWRAPPING_KEY_HANDLE_INVALID),
        ck::CKR_WRAPPING_KEY_TYPE_INCONSISTENT => Code(ck::CKR_UNWRAPPING_KEY_TYPE_INCONSISTENT),
        _ => code,
    })?;
    adopt(token, session, unwrapped)
}

/// `C_DeriveKey`
pub(crate) fn derive(
    token: &Token,
    session: &Session,
    chosen: Chosen,
    base: ck::CK_OBJECT_HANDLE,
    template: Attributes,
) -> Result<ck::CK_OBJECT_HANDLE> {
    let base = parent_key(token, session, base, &template)?;
    adopt(token, session, token.client.derive_key(&base, chosen, template)?)
}

/// Resolves the key from which a new one is created. It must not need a context-specific login,
/// because these functions have no `Init` for the login to follow (PKCS#11 3.2 §5.6.8).
fn parent_key(
    token: &Token,
    session: &Session,
    handle: ck::CK_OBJECT_HANDLE,
    template: &Attributes,
) -> Result<Object> {
    check_writes(session, template)?;
    let (key, info) = token.key(handle)?;
    if info.always_authenticate {
        let cause = "a key with CKA_ALWAYS_AUTHENTICATE cannot unwrap, derive or decapsulate";
        return Err(Code::USER_NOT_LOGGED_IN.because(cause));
    }
    Ok(key)
}

/// Returns the ciphertext length for an ML-KEM public key (FIPS 203, table 3).
pub(crate) fn ciphertext_bytes(token: &Token, key: ck::CK_OBJECT_HANDLE) -> Result<usize> {
    token.key(key)?.1.encapsulation_len().ok_or(Code(ck::CKR_KEY_TYPE_INCONSISTENT))
}

/// `C_EncapsulateKey`
pub(crate) fn encapsulate(
    token: &Token,
    session: &Session,
    chosen: Chosen,
    public: ck::CK_OBJECT_HANDLE,
    template: Attributes,
) -> Result<(Buffer, ck::CK_OBJECT_HANDLE)> {
    let public = parent_key(token, session, public, &template)?;
    let (ciphertext, key) = token.client.encapsulate(&public, chosen, template)?;
    Ok((ciphertext, adopt(token, session, key)?))
}

/// `C_DecapsulateKey`
pub(crate) fn decapsulate(
    token: &Token,
    session: &Session,
    chosen: Chosen,
    wrapped: Wrapped,
    template: Attributes,
) -> Result<ck::CK_OBJECT_HANDLE> {
    let private = parent_key(token, session, wrapped.key, &template)?;
    adopt(token, session, token.client.decapsulate(&private, chosen, wrapped.bytes, template)?)
}
