//! Signatures and MACs (PKCS#11 3.2 §5.13 to §5.16).

use casemate_sdk::{AttributeType, Buffer, Mechanism, Signer, Verifier};
use cryptoki_sys as ck;

use super::{arguments, check_free, end_on_error, reject_single_part};
use crate::abi::{Capacity, Output};
use crate::code::{Code, Result};
use crate::mechanism::Chosen;
use crate::operations::{Signing, Verifying};
use crate::sessions::Session;
use crate::token::Token;

/// `C_SignInit`
pub(crate) fn begin_sign(
    token: &Token,
    session: &Session,
    chosen: Chosen,
    key: ck::CK_OBJECT_HANDLE,
) -> Result<()> {
    let mut active = session.active_for_init(ck::CKF_SIGN);
    check_free(active.sign.as_ref())?;
    let (key, info) = token.key_for(key, chosen.row, AttributeType::Sign)?;
    let mechanism = Mechanism::from(chosen);
    active.sign = Some(Signing {
        length: info.signature_len(&mechanism),
        signer: Signer::new(&key, mechanism),
        reference: key.reference(),
        multi_part: false,
        needs_login: info.always_authenticate,
    });
    Ok(())
}

/// `C_Sign`
pub(crate) fn sign(token: &Token, session: &Session, given: Result<(&[u8], Output)>) -> Result<()> {
    let slot = &mut session.active().sign;
    if given.is_ok() && slot.as_ref().is_some_and(|signing| signing.multi_part) {
        return reject_single_part(slot);
    }
    finish_signing(token, slot, given)
}

/// `C_SignUpdate`
pub(crate) fn sign_part(token: &Token, session: &Session, given: Result<&[u8]>) -> Result<()> {
    let slot = &mut session.active().sign;
    let (signing, data) = arguments(slot, given)?;
    signing.multi_part = true;
    let outcome = signing.signer.update(&token.client, data);
    let outcome = outcome.map_err(|error| Code::of_key_use(error, signing.reference));
    end_on_error(slot, outcome)
}

/// `C_SignFinal`
pub(crate) fn sign_last(token: &Token, session: &Session, given: Result<Output>) -> Result<()> {
    finish_signing(token, &mut session.active().sign, given.map(|output| ([].as_slice(), output)))
}

fn finish_signing(
    token: &Token,
    slot: &mut Option<Signing>,
    given: Result<(&[u8], Output)>,
) -> Result<()> {
    let (signing, (last, output)) = arguments(slot, given)?;
    if output.check_capacity(signing.length)? == Capacity::Queried {
        return Ok(());
    }
    let signing = slot.take().filter(|it| !it.needs_login).ok_or(Code::USER_NOT_LOGGED_IN)?;
    let signature = signing.signer.finish(&token.client, last);
    output.write(&signature.map_err(|error| Code::of_key_use(error, signing.reference))?)
}

/// `C_VerifyInit`, and `C_VerifySignatureInit`, which passes the signature first.
pub(crate) fn begin_verify(
    token: &Token,
    session: &Session,
    chosen: Chosen,
    key: ck::CK_OBJECT_HANDLE,
    signature: Option<Buffer>,
) -> Result<()> {
    let slot = &mut session.active_for_init(ck::CKF_VERIFY).verify;
    check_free(slot.as_ref())?;
    let (key, _) = token.key_for(key, chosen.row, AttributeType::Verify)?;
    *slot = Some(Verifying { verifier: Verifier::new(&key, chosen), multi_part: false, signature });
    Ok(())
}

/// `C_Verify`
pub(crate) fn verify(
    token: &Token,
    session: &Session,
    given: Result<(&[u8], &[u8])>,
) -> Result<()> {
    let slot = &mut session.active().verify;
    let (verifying, (data, signature)) = arguments(slot, given)?;
    if verifying.multi_part {
        return reject_single_part(slot);
    }
    finish_verifying(token, slot, data, Some(signature))
}

/// `C_VerifyUpdate`, `C_VerifySignatureUpdate`
pub(crate) fn verify_part(token: &Token, session: &Session, given: Result<&[u8]>) -> Result<()> {
    let slot = &mut session.active().verify;
    let (verifying, data) = arguments(slot, given)?;
    verifying.multi_part = true;
    let outcome = verifying.verifier.update(&token.client, data);
    end_on_error(slot, outcome.map_err(Code::from))
}

/// `C_VerifyFinal`
pub(crate) fn verify_last(token: &Token, session: &Session, given: Result<&[u8]>) -> Result<()> {
    let slot = &mut session.active().verify;
    let (_, signature) = arguments(slot, given)?;
    finish_verifying(token, slot, &[], Some(signature))
}

/// `C_VerifySignature`
pub(crate) fn verify_preset(token: &Token, session: &Session, given: Result<&[u8]>) -> Result<()> {
    let slot = &mut session.active().verify;
    let (verifying, data) = arguments(slot, given)?;
    if verifying.multi_part {
        return reject_single_part(slot);
    }
    finish_verifying(token, slot, data, None)
}

/// `C_VerifySignatureFinal`
pub(crate) fn verify_preset_last(token: &Token, session: &Session) -> Result<()> {
    finish_verifying(token, &mut session.active().verify, &[], None)
}

/// The signature comes either from the `Init` function or from this call, never from both.
fn finish_verifying(
    token: &Token,
    slot: &mut Option<Verifying>,
    last: &[u8],
    signature: Option<&[u8]>,
) -> Result<()> {
    let verifying = slot
        .take_if(|it| it.signature.is_some() != signature.is_some())
        .ok_or(Code::OPERATION_NOT_INITIALIZED)?;
    let signature = verifying.signature.as_deref().or(signature).unwrap_or_default();
    Ok(verifying.verifier.finish(&token.client, last, signature)?)
}
