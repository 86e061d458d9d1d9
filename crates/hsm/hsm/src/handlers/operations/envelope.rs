//! `CKM_CASEMATE_AES_ENVELOPE`: encryption under a per-message key, and generation of data keys.

use casemate_crypto::{Secret, aes};
use casemate_protocol::mechanisms::MechanismRow;
use casemate_protocol::messages::{Envelope, MechanismUse, Parameter};
use casemate_protocol::{Error, limits};

use super::operation_error;
use super::parameters::{invalid, required};

fn parameter<'a>(
    mechanism: Option<&'a MechanismUse>,
    row: &MechanismRow,
) -> Result<&'a Envelope, Error> {
    let Parameter::Envelope(envelope) = required(mechanism, row)? else { return Err(invalid(row)) };
    Ok(envelope)
}

pub(super) fn encrypt(
    key: &aes::Key,
    row: &MechanismRow,
    mechanism: Option<&MechanismUse>,
    data: &[u8],
) -> Result<Vec<u8>, Error> {
    let Envelope { aad, data_key_bytes, omit_plaintext } = parameter(mechanism, row)?;
    let map = |error| operation_error(error, row);
    match usize::try_from(*data_key_bytes) {
        Ok(0) => key.encrypt_envelope(aad, data).map_err(map),
        Ok(length @ 1..=limits::SECRET_BYTES_MAX) if data.is_empty() => {
            let data_key = Secret::random(length);
            let mut output = key.encrypt_envelope(aad, data_key.expose()).map_err(map)?;
            if !omit_plaintext {
                output.extend_from_slice(data_key.expose());
            }
            Ok(output)
        }
        _ => Err(invalid(row)),
    }
}

pub(super) fn decrypt(
    key: &aes::Key,
    row: &MechanismRow,
    mechanism: Option<&MechanismUse>,
    data: &[u8],
) -> Result<Secret, Error> {
    let aad = &parameter(mechanism, row)?.aad;
    key.decrypt_envelope(aad, data).map_err(|error| operation_error(error, row))
}
