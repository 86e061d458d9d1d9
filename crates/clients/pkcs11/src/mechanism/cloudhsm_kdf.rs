//! AWS CloudHSM's SP 800-108 parameters, as `include/cloudhsm_pkcs11_vendor_defs.h` declares them.

use casemate_sdk::{KdfField, MechanismType, Parameters};
use cryptoki_sys as ck;

use super::{INVALID, KDF_FIELDS_MAX, Raw};
use crate::abi;
use crate::code::Result;
use crate::ulong::widen;

#[repr(C)]
#[cfg_attr(windows, repr(packed))]
#[derive(Clone, Copy)]
pub(super) struct KdfParams {
    prf: ck::CK_MECHANISM_TYPE,
    count: ck::CK_ULONG,
    fields: *const ck::CK_PRF_DATA_PARAM,
}

/// In the order that the fields have in the PRF's input when a label or context is given.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Counter,
    Label,
    Bytes,
    Context,
    Length,
}

/// AWS has two numberings, in which 4 means different things: PKCS#11 3.0's, and the `SP800_108_*` constants.
const fn kind(standard_numbers: bool, number: ck::CK_ULONG) -> Result<Kind> {
    match (standard_numbers, number) {
        (true, ck::CK_SP800_108_ITERATION_VARIABLE) | (false, 4) => Ok(Kind::Counter),
        (false, 5) => Ok(Kind::Label),
        (false, 6) => Ok(Kind::Context),
        (true, ck::CK_SP800_108_DKM_LENGTH) | (false, 7) => Ok(Kind::Length),
        (true, ck::CK_SP800_108_BYTE_ARRAY) | (false, 8) => Ok(Kind::Bytes),
        _ => Err(INVALID),
    }
}

/// # Safety
/// Every pointer reachable from `params` is null or valid for its stated length.
pub(super) unsafe fn read(params: KdfParams) -> Result<Parameters> {
    if params.count > KDF_FIELDS_MAX {
        return Err(INVALID);
    }
    // SAFETY: this function's contract.
    let entries =
        unsafe { abi::read_array(params.fields, params.count) }.map_err(|_code| INVALID)?;
    let standard = entries.iter().any(|entry| entry.type_ == ck::CK_SP800_108_ITERATION_VARIABLE);
    let mut fields = Vec::new();
    for entry in entries {
        let kind = kind(standard, entry.type_)?;
        let raw = Raw { pointer: entry.pValue, length: entry.ulValueLen };
        // SAFETY: this function's contract.
        fields.push((kind, unsafe { field(kind, &raw) }?));
    }
    if fields.iter().any(|(kind, _)| matches!(kind, Kind::Label | Kind::Context)) {
        fields.push((Kind::Bytes, KdfField::Bytes(vec![0])));
        fields.sort_by_key(|(kind, _)| *kind);
        // The fixed layout has no place for a repeated field or a byte array.
        if !fields.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(INVALID);
        }
    }
    Ok(Parameters::CounterKdf {
        prf: MechanismType::from_number(widen(params.prf)).ok_or(INVALID)?,
        fields: fields.into_iter().map(|(_, field)| field).collect(),
    })
}

unsafe fn field(kind: Kind, raw: &Raw) -> Result<KdfField> {
    Ok(match kind {
        Kind::Counter => {
            // SAFETY: the contract of `read`.
            let bits = unsafe { raw.as_structure::<ck::CK_ULONG>() }?;
            KdfField::Counter { bits: widen(bits), little_endian: false }
        }
        Kind::Length => {
            // SAFETY: the contract of `read`.
            let [method, bits] = unsafe { raw.as_structure::<[ck::CK_ULONG; 2]>() }?;
            let whole_blocks = method == ck::CK_SP800_108_DKM_LENGTH_SUM_OF_SEGMENTS;
            KdfField::OutputLength { bits: widen(bits), little_endian: false, whole_blocks }
        }
        // SAFETY: the contract of `read`.
        Kind::Label | Kind::Bytes | Kind::Context => KdfField::Bytes(unsafe { raw.bytes() }?),
    })
}
