//! Converts attributes between C and the wire format.
//!
//! In C, `CK_ULONG` has the platform's size and byte order; on the wire it is 8 bytes, big-endian ([`ValueForm`]).
//! Unknown attributes pass through unchanged, so that the HSM's error can name them.

use casemate_sdk::{AttributeType, Attributes, Buffer, Refusal, ValueForm, limits};
use cryptoki_sys as ck;

use crate::abi::{self, Places};
use crate::code::{Code, Result};
use crate::refusals;
use crate::ulong::{narrow, widen};

/// A larger attribute count is treated as a bad argument.
const ENTRIES_MAX: ck::CK_ULONG = 4_096;
const ULONG_BYTES: usize = size_of::<ck::CK_ULONG>();

fn form(number: ck::CK_ATTRIBUTE_TYPE) -> ValueForm {
    AttributeType::from_number(widen(number)).map_or(ValueForm::Bytes, |known| known.row().form)
}

/// Reads a template.
///
/// # Errors
/// `CKR_ARGUMENTS_BAD` for a bad template pointer or count, `CKR_ATTRIBUTE_VALUE_INVALID` for a bad value.
///
/// # Safety
/// The caller's contract ([`crate::abi`]), for the attributes and their values.
pub(crate) unsafe fn read(
    pointer: *const ck::CK_ATTRIBUTE,
    count: ck::CK_ULONG,
) -> Result<Attributes> {
    if count > ENTRIES_MAX {
        return Err(Code::ARGUMENTS_BAD);
    }
    // SAFETY: the caller's contract.
    let entries = unsafe { abi::read_array(pointer, count) }?;
    let mut attributes = Attributes::new();
    for entry in &entries {
        // SAFETY: the caller's contract.
        let value = unsafe { read_value(entry) }?;
        attributes.push_encoded(widen(entry.type_), value);
    }
    Ok(attributes)
}

unsafe fn read_value(entry: &ck::CK_ATTRIBUTE) -> Result<Vec<u8>> {
    let invalid = Code::ATTRIBUTE_VALUE_INVALID;
    if entry.ulValueLen > narrow(limits::OBJECT_BYTES_MAX) {
        let (number, limit) = (entry.type_, limits::OBJECT_BYTES_MAX);
        return Err(
            invalid.because(format_args!("the attribute {number:#x} exceeds {limit} bytes"))
        );
    }
    let form = form(entry.type_);
    if form == ValueForm::Template {
        let inner = entry.pValue.cast::<ck::CK_ATTRIBUTE>();
        let size = narrow(size_of::<ck::CK_ATTRIBUTE>());
        let count = entry.ulValueLen.checked_div(size).unwrap_or(0);
        if count.saturating_mul(size) != entry.ulValueLen {
            return Err(invalid);
        }
        // SAFETY: the caller's contract. `read_inner` limits the nesting to one level.
        return unsafe { read_inner(inner, count) }.map(|inner| inner.to_bytes());
    }
    let bytes = entry.pValue.cast::<u8>().cast_const();
    // SAFETY: the caller's contract.
    let bytes = unsafe { abi::slice(bytes, entry.ulValueLen) }
        .map_err(|code| code.instead_of(Code::ARGUMENTS_BAD, invalid.0))?;
    match form {
        ValueForm::Number if bytes.len() == ULONG_BYTES => Ok(numbers_to_wire(bytes)),
        ValueForm::Mechanisms if bytes.len() % ULONG_BYTES == 0 => Ok(numbers_to_wire(bytes)),
        ValueForm::Number | ValueForm::Mechanisms => Err(invalid),
        // Any `CK_BBOOL` but zero is true.
        ValueForm::Flag if bytes.len() == 1 => Ok(vec![u8::from(bytes != [0])]),
        // Older programs write an empty `CK_DATE` as zeros.
        ValueForm::Date if bytes == [0; 8] || bytes == b"00000000" => Ok(Vec::new()),
        ValueForm::Flag
        | ValueForm::Bytes
        | ValueForm::Text
        | ValueForm::Date
        | ValueForm::BigInteger
        | ValueForm::Template => Ok(bytes.to_vec()),
    }
}

/// Reads a nested template, which may not contain another.
unsafe fn read_inner(pointer: *const ck::CK_ATTRIBUTE, count: ck::CK_ULONG) -> Result<Attributes> {
    let invalid = Code::ATTRIBUTE_VALUE_INVALID;
    // SAFETY: the caller's contract.
    let entries = unsafe { abi::read_array(pointer, count) }
        .map_err(|code| code.instead_of(Code::ARGUMENTS_BAD, invalid.0))?;
    let mut attributes = Attributes::new();
    for entry in &entries {
        if form(entry.type_) == ValueForm::Template {
            return Err(invalid);
        }
        // SAFETY: the caller's contract.
        let value = unsafe { read_value(entry) }?;
        attributes.push_encoded(widen(entry.type_), value);
    }
    Ok(attributes)
}

fn numbers_to_wire(bytes: &[u8]) -> Vec<u8> {
    let (numbers, _) = bytes.as_chunks::<ULONG_BYTES>();
    numbers
        .iter()
        .flat_map(|it| widen(ck::CK_ULONG::from_ne_bytes(*it)).to_be_bytes())
        .collect()
}

fn numbers_from_wire(bytes: &[u8]) -> Vec<u8> {
    let (numbers, _) = bytes.as_chunks();
    numbers.iter().flat_map(|it| narrow(u64::from_be_bytes(*it)).to_ne_bytes()).collect()
}

/// The template of `C_GetAttributeValue`: attribute types with output buffers.
pub(crate) struct Wanted {
    entries: Vec<ck::CK_ATTRIBUTE>,
    /// Where the entries were copied from.
    places: Places<ck::CK_ATTRIBUTE>,
}

impl Wanted {
    /// # Safety
    /// The caller's contract, for the attributes and their buffers.
    pub(crate) unsafe fn new(pointer: *mut ck::CK_ATTRIBUTE, count: ck::CK_ULONG) -> Result<Self> {
        if count > ENTRIES_MAX {
            return Err(Code::ARGUMENTS_BAD);
        }
        // SAFETY: the caller's contract.
        let entries = unsafe { abi::read_array(pointer, count) }?;
        // SAFETY: the caller's contract.
        Ok(Self { entries, places: unsafe { Places::new(pointer, count) }? })
    }

    /// Returns the requested attribute types.
    pub(crate) fn numbers(&self) -> Vec<u64> {
        self.entries.iter().map(|entry| widen(entry.type_)).collect()
    }

    /// Writes the values, in template order. All attributes are processed before the first error is returned (PKCS#11
    /// 3.2 §5.7.5).
    pub(crate) fn write(mut self, answers: &[std::result::Result<Buffer, Refusal>]) -> Result<()> {
        let mut outcome = Ok(());
        for (entry, answer) in self.entries.iter_mut().zip(answers) {
            let written = match answer {
                Err(refusal) => {
                    if matches!(refusal, Refusal::AttributeSensitive(_)) {
                        refusals::inform(refusal);
                    }
                    Err(Code::from(*refusal))
                }
                // SAFETY: `new`'s caller guarantees every buffer of the template.
                Ok(value) => unsafe { write_value(entry, value) },
            };
            if let Err(code) = written {
                entry.ulValueLen = ck::CK_UNAVAILABLE_INFORMATION;
                outcome = outcome.and(Err(code));
            }
        }
        self.places.set(&self.entries);
        outcome
    }
}

unsafe fn write_value(entry: &mut ck::CK_ATTRIBUTE, wire: &[u8]) -> Result<()> {
    match form(entry.type_) {
        ValueForm::Template => {
            let template = Attributes::from_bytes(wire)?;
            // SAFETY: the caller's contract.
            unsafe { write_template(entry, &template) }
        }
        ValueForm::Number | ValueForm::Mechanisms => {
            // SAFETY: the caller's contract.
            unsafe { write_bytes(entry, &numbers_from_wire(wire)) }
        }
        ValueForm::Flag
        | ValueForm::Bytes
        | ValueForm::Text
        | ValueForm::Date
        | ValueForm::BigInteger => {
            // SAFETY: the caller's contract.
            unsafe { write_bytes(entry, wire) }
        }
    }
}

unsafe fn write_bytes(entry: &mut ck::CK_ATTRIBUTE, bytes: &[u8]) -> Result<()> {
    if !entry.pValue.is_null() {
        if entry.ulValueLen < narrow(bytes.len()) {
            return Err(Code::BUFFER_TOO_SMALL);
        }
        // SAFETY: the buffer is not null and is large enough, by the caller's contract; `bytes` does not overlap it.
        unsafe { entry.pValue.cast::<u8>().copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
    }
    entry.ulValueLen = narrow(bytes.len());
    Ok(())
}

/// A template's value is an array of attributes, whose buffers the caller supplies in a second call.
unsafe fn write_template(entry: &mut ck::CK_ATTRIBUTE, template: &Attributes) -> Result<()> {
    let size = size_of::<ck::CK_ATTRIBUTE>();
    let bytes = narrow(template.iter().len().saturating_mul(size));
    if !entry.pValue.is_null() {
        if entry.ulValueLen < bytes {
            return Err(Code::BUFFER_TOO_SMALL);
        }
        let count = narrow(template.iter().len());
        // SAFETY: the buffer holds `count` attributes, by the caller's contract.
        let Wanted { mut entries, places } = unsafe { Wanted::new(entry.pValue.cast(), count) }?;
        let written =
            entries.iter_mut().zip(template.iter()).try_for_each(|(inner, (number, value))| {
                inner.type_ = narrow(number);
                // SAFETY: the caller's contract.
                unsafe { write_value(inner, value) }
            });
        places.set(&entries);
        written?;
    }
    entry.ulValueLen = bytes;
    Ok(())
}
