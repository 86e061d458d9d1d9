//! Digests (PKCS#11 3.2 §5.12).

use casemate_sdk::{AttributeType, Buffer, Digest, MechanismRow};
use cryptoki_sys as ck;

use super::{arguments, check_free, end_on_error, reject_single_part};
use crate::abi::{Capacity, Output};
use crate::code::{Code, Result};
use crate::operations::Digesting;
use crate::sessions::Session;
use crate::token::Token;

/// `C_DigestInit`
pub(crate) fn begin(session: &Session, row: &MechanismRow) -> Result<()> {
    let mut active = session.active_for_init(ck::CKF_DIGEST);
    check_free(active.digest.as_ref())?;
    let hash = row.hash.ok_or(Code::MECHANISM_INVALID)?;
    let (digest, length) = (Digest::new(hash), hash.output_bytes());
    active.digest = Some(Digesting { digest, length, multi_part: false });
    Ok(())
}

/// `C_Digest`
pub(crate) fn whole(session: &Session, given: Result<(&[u8], Output)>) -> Result<()> {
    let mut active = session.active();
    let (operation, (data, output)) = arguments(&mut active.digest, given)?;
    if operation.multi_part {
        return reject_single_part(&mut active.digest);
    }
    if output.check_capacity(operation.length)? == Capacity::Queried {
        return Ok(());
    }
    operation.digest.update(data);
    finish(&mut active.digest, &output)
}

fn finish(active: &mut Option<Digesting>, output: &Output) -> Result<()> {
    let digest = active.take().ok_or(Code::OPERATION_NOT_INITIALIZED)?.digest;
    output.write(&digest.finish())
}

/// `C_DigestUpdate`
pub(crate) fn part(session: &Session, given: Result<&[u8]>) -> Result<()> {
    let mut active = session.active();
    let (operation, data) = arguments(&mut active.digest, given)?;
    operation.multi_part = true;
    operation.digest.update(data);
    Ok(())
}

/// `C_DigestKey`, only for keys with a readable value, because a digest reveals a short secret.
pub(crate) fn key(token: &Token, session: &Session, key: ck::CK_OBJECT_HANDLE) -> Result<()> {
    let mut active = session.active();
    let (operation, ()) = arguments(&mut active.digest, Ok(()))?;
    operation.multi_part = true;
    let outcome = value(token, key);
    let value = end_on_error(&mut active.digest, outcome)?;
    if let Some(operation) = active.digest.as_mut() {
        operation.digest.update(&value);
    }
    Ok(())
}

fn value(token: &Token, key: ck::CK_OBJECT_HANDLE) -> Result<Buffer> {
    let invalid = Code::KEY_HANDLE_INVALID;
    let key = token.objects.get(key, invalid)?;
    let mut values = token
        .client
        .attribute_values(&key, &[AttributeType::Value.number()])
        .map_err(|error| Code::from(error).instead_of(Code::OBJECT_HANDLE_INVALID, invalid.0))?;
    values.pop().and_then(|value| value.ok()).ok_or_else(|| {
        Code(ck::CKR_KEY_INDIGESTIBLE).because("C_DigestKey needs a key whose value can be read")
    })
}

/// `C_DigestFinal`
pub(crate) fn last(session: &Session, given: Result<Output>) -> Result<()> {
    let mut active = session.active();
    let (operation, output) = arguments(&mut active.digest, given)?;
    if output.check_capacity(operation.length)? == Capacity::Queried {
        return Ok(());
    }
    finish(&mut active.digest, &output)
}
