//! Checked access to a caller's pointers, and the conversion of errors and panics to codes.

use std::panic::{AssertUnwindSafe, catch_unwind};

use windows_sys::Win32::Security::Cryptography as cng;
use windows_sys::core::{HRESULT, PCWSTR};

use super::host;
use crate::error::{Nte, Result, ensure};

const STRING_LEN_MAX: usize = 1_024;
const PARAMETERS_MAX: u32 = 64;

pub(super) fn enter(call: impl FnOnce() -> Result) -> HRESULT {
    let logged = || {
        let error = call().err()?;
        if let Some(cause) = &error.cause {
            host::log(cause);
        }
        Some(error.code)
    };
    let code = catch_unwind(AssertUnwindSafe(logged)).unwrap_or(Some(Nte::InternalError));
    code.map_or(0, |code| (code as u32).cast_signed())
}

pub(super) unsafe fn read<T: Copy>(pointer: *const T) -> Result<T> {
    ensure(!pointer.is_null(), Nte::InvalidParameter)?;
    // SAFETY: not null, so valid by CNG's contract.
    Ok(unsafe { pointer.read_unaligned() })
}

pub(super) unsafe fn bytes<'a>(pointer: *const u8, length: u32) -> Result<&'a [u8]> {
    if length == 0 {
        return Ok(&[]);
    }
    ensure(!pointer.is_null() && length <= cng::NCRYPT_MAX_PROPERTY_DATA, Nte::InvalidParameter)?;
    // SAFETY: not null, so valid by CNG's contract.
    Ok(unsafe { std::slice::from_raw_parts(pointer, length as usize) })
}

pub(super) unsafe fn string(pointer: PCWSTR) -> Result<String> {
    let mut units = Vec::new();
    while units.len() < STRING_LEN_MAX {
        // SAFETY: reading stops at the terminator.
        match unsafe { read(pointer.wrapping_add(units.len())) }? {
            0 => {
                return String::from_utf16(&units).map_err(|_invalid| Nte::InvalidParameter.into());
            }
            unit => units.push(unit),
        }
    }
    Err(Nte::InvalidParameter.into())
}

pub(super) unsafe fn optional_string(pointer: PCWSTR) -> Result<Option<String>> {
    // SAFETY: CNG's contract.
    (!pointer.is_null()).then(|| unsafe { string(pointer) }).transpose()
}

/// Reads an optional parameter list as pairs of buffer type and contents.
pub(super) unsafe fn parameters<'a>(
    list: *const cng::BCryptBufferDesc,
) -> Result<Vec<(u32, &'a [u8])>> {
    // SAFETY: CNG's contract.
    let Ok(list) = (unsafe { read(list) }) else { return Ok(Vec::new()) };
    ensure(list.ulVersion == 0 && list.cBuffers <= PARAMETERS_MAX, Nte::InvalidParameter)?;
    // SAFETY: CNG's contract. A null array fails at index 0, which ends the iteration.
    let entry = |index| unsafe {
        let buffer = read(list.pBuffers.wrapping_add(index))?;
        Ok((buffer.BufferType, bytes(buffer.pvBuffer.cast(), buffer.cbBuffer)?))
    };
    (0..list.cBuffers as usize).map(entry).collect()
}

/// An output parameter, checked before the work starts.
pub(super) struct Place<T>(*mut T);

impl<T> Place<T> {
    pub(super) unsafe fn new(pointer: *mut T) -> Result<Self> {
        ensure(!pointer.is_null(), Nte::InvalidParameter)?;
        Ok(Self(pointer))
    }

    pub(super) fn set(&self, value: T) {
        // SAFETY: `new` has checked for null.
        unsafe { self.0.write_unaligned(value) }
    }
}

/// An output buffer; null asks for the length. It may overlap the input, so it is never borrowed.
pub(super) struct Output {
    buffer: *mut u8,
    capacity: usize,
    length: Place<u32>,
}

impl Output {
    pub(super) unsafe fn new(buffer: *mut u8, capacity: u32, length: *mut u32) -> Result<Self> {
        // SAFETY: CNG's contract.
        Ok(Self { buffer, capacity: capacity as usize, length: unsafe { Place::new(length) }? })
    }

    /// Reports the length, and returns whether the caller wants the contents too.
    pub(super) fn reserve(&self, length: usize) -> Result<bool> {
        self.length.set(u32::try_from(length).unwrap_or(u32::MAX));
        ensure(self.buffer.is_null() || length <= self.capacity, Nte::BufferTooSmall)?;
        Ok(!self.buffer.is_null())
    }

    pub(super) fn write(&self, bytes: &[u8]) -> Result {
        if self.reserve(bytes.len())? {
            // SAFETY: the buffer is large enough, and `bytes` is our own memory.
            unsafe { self.buffer.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        }
        Ok(())
    }

    pub(super) fn write_truncated(&self, bytes: &[u8]) -> Result {
        let prefix =
            bytes.get(..self.capacity).filter(|it| !self.buffer.is_null() && !it.is_empty());
        self.write(prefix.unwrap_or(bytes))
    }
}
