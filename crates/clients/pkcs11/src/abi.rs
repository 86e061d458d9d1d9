//! The FFI boundary: converts pointers and lengths to slices, and errors and panics to return codes.
//!
//! Every function relies on the caller's contract (PKCS#11 3.2 §5.2): a non-NULL pointer is valid for its length for
//! the whole call, and no other thread writes to it meanwhile. NULL with a nonzero length, and lengths beyond the
//! address space, are rejected; other violations cannot be detected.
//!
//! Input and output may overlap (`C_Encrypt` in place), so the input is copied first, and outputs are written through
//! raw pointers. No pointer needs to be aligned, because callers such as Oracle Database pass fields of packed structures.

use std::panic::{AssertUnwindSafe, catch_unwind};

use cryptoki_sys as ck;

use crate::code::{Code, Result};
use crate::library::Library;
use crate::process;
use crate::sessions::Session;
use crate::token::Token;
use crate::ulong::narrow;

/// Runs a function that needs the initialized library, and catches panics.
pub(crate) fn enter(call: impl FnOnce(&Library) -> Result<()>) -> ck::CK_RV {
    enter_bare(|| call(&*process::library()?))
}

/// Runs a function on the token in a slot.
pub(crate) fn enter_slot(
    slot: ck::CK_SLOT_ID,
    call: impl FnOnce(&Token) -> Result<()>,
) -> ck::CK_RV {
    enter(|library| call(library.token(slot).ok_or(Code::SLOT_ID_INVALID)?))
}

/// Runs a function on a session and its token.
pub(crate) fn enter_session(
    handle: ck::CK_SESSION_HANDLE,
    call: impl FnOnce(&Token, &Session) -> Result<()>,
) -> ck::CK_RV {
    enter(|library| {
        let token = library.token_of_session(handle).ok_or(Code::SESSION_HANDLE_INVALID)?;
        let session = token.session(handle)?;
        call(token, &session).inspect_err(|code| {
            if code.is_interruption() {
                session.interrupt();
            }
        })
    })
}

/// Runs a function that works before `C_Initialize`, and catches panics.
pub(crate) fn enter_bare(call: impl FnOnce() -> Result<()>) -> ck::CK_RV {
    // The cryptographic library registers thread destructors, which would run unmapped code after `dlclose`.
    casemate_sdk::stay_mapped();
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(())) => ck::CKR_OK,
        Ok(Err(code)) => code.0,
        Err(_panic) => {
            tracing::error!("internal error: the PKCS#11 library panicked");
            ck::CKR_GENERAL_ERROR
        }
    }
}

/// Converts an item count, or returns `CKR_ARGUMENTS_BAD` if it exceeds the address space.
pub(crate) fn length_of<T>(length: ck::CK_ULONG) -> Result<usize> {
    let length = usize::try_from(length).map_err(|_error| Code::ARGUMENTS_BAD)?;
    let bytes = length.checked_mul(size_of::<T>());
    match bytes.map(isize::try_from) {
        Some(Ok(_)) => Ok(length),
        Some(Err(_)) | None => Err(Code::ARGUMENTS_BAD),
    }
}

/// Like [`length_of`], and also rejects NULL unless the array is empty.
fn checked_length<T>(pointer: *const T, length: ck::CK_ULONG) -> Result<usize> {
    if pointer.is_null() && length != 0 { Err(Code::ARGUMENTS_BAD) } else { length_of::<T>(length) }
}

/// Converts a pointer and a length to bytes. NULL with length 0 is empty.
///
/// # Safety
/// The caller's contract (see the module), for the slice's lifetime.
pub(crate) unsafe fn slice<'a>(pointer: *const u8, length: ck::CK_ULONG) -> Result<&'a [u8]> {
    match checked_length(pointer, length)? {
        0 => Ok(&[]),
        // SAFETY: not null and of a possible length; the rest is the caller's contract.
        length => Ok(unsafe { std::slice::from_raw_parts(pointer, length) }),
    }
}

/// Like [`slice`], for writing.
///
/// # Safety
/// The caller's contract, and no other access for the slice's lifetime.
pub(crate) unsafe fn slice_mut<'a>(pointer: *mut u8, length: ck::CK_ULONG) -> Result<&'a mut [u8]> {
    match checked_length(pointer, length)? {
        0 => Ok(&mut []),
        // SAFETY: not null and of a possible length; the rest is the caller's contract.
        length => Ok(unsafe { std::slice::from_raw_parts_mut(pointer, length) }),
    }
}

/// Copies a value, or returns `CKR_ARGUMENTS_BAD` for NULL.
///
/// # Safety
/// The caller's contract.
pub(crate) unsafe fn read<T: Copy>(pointer: *const T) -> Result<T> {
    if pointer.is_null() {
        return Err(Code::ARGUMENTS_BAD);
    }
    // SAFETY: not null; the rest is the caller's contract.
    Ok(unsafe { pointer.read_unaligned() })
}

/// Copies an array, whose length the caller has bounded. NULL with length 0 is empty.
///
/// # Safety
/// The caller's contract.
pub(crate) unsafe fn read_array<T: Copy>(
    pointer: *const T,
    length: ck::CK_ULONG,
) -> Result<Vec<T>> {
    // SAFETY: the index is within the array, and the rest is the caller's contract.
    let item = |index| unsafe { pointer.wrapping_add(index).read_unaligned() };
    Ok((0..checked_length(pointer, length)?).map(item).collect())
}

/// An output parameter for one value.
pub(crate) struct Place<T>(*mut T);

impl<T> Place<T> {
    /// Checks the pointer up front, so that a bad one has no side effects.
    ///
    /// # Safety
    /// The caller's contract, until the value is written.
    pub(crate) unsafe fn new(pointer: *mut T) -> Result<Self> {
        if pointer.is_null() { Err(Code::ARGUMENTS_BAD) } else { Ok(Self(pointer)) }
    }

    pub(crate) fn set(self, value: T) {
        // SAFETY: `new` checked for NULL, and its caller guarantees that it is writable.
        unsafe { self.0.write_unaligned(value) }
    }
}

/// An output parameter for an array.
pub(crate) struct Places<T> {
    pointer: *mut T,
    capacity: usize,
}

impl<T: Copy> Places<T> {
    /// Like [`Place::new`]. NULL with capacity 0 is valid.
    ///
    /// # Safety
    /// The caller's contract, until the items are written.
    pub(crate) unsafe fn new(pointer: *mut T, capacity: ck::CK_ULONG) -> Result<Self> {
        Ok(Self { pointer, capacity: checked_length(pointer, capacity)? })
    }

    /// Writes as many items as fit.
    pub(crate) fn set(self, items: &[T]) {
        for (index, item) in items.iter().enumerate().take(self.capacity) {
            // SAFETY: the index is within the array, and `new`'s caller guarantees that it is writable.
            unsafe { self.pointer.wrapping_add(index).write_unaligned(*item) }
        }
    }
}

/// An output buffer with its length parameter. A NULL buffer queries the length.
pub(crate) struct Output {
    buffer: *mut u8,
    capacity: usize,
    length: *mut ck::CK_ULONG,
}

impl Output {
    /// Returns `CKR_ARGUMENTS_BAD` if `length` is NULL.
    ///
    /// # Safety
    /// The caller's contract, until the output is written.
    pub(crate) unsafe fn new(buffer: *mut u8, length: *mut ck::CK_ULONG) -> Result<Self> {
        // SAFETY: the caller's contract.
        let declared = unsafe { read(length.cast_const()) }?;
        // An oversized capacity is harmless, because only the output's length is written.
        let capacity =
            usize::try_from(declared).unwrap_or(usize::MAX).min(isize::MAX.unsigned_abs());
        Ok(Self { buffer, capacity, length })
    }

    pub(crate) const fn is_query(&self) -> bool {
        self.buffer.is_null()
    }

    pub(crate) const fn holds(&self, bytes: usize) -> bool {
        bytes <= self.capacity
    }

    pub(crate) fn set_length(&self, bytes: usize) {
        // SAFETY: `new` checked for NULL, and its caller guarantees that it is writable.
        unsafe { self.length.write_unaligned(narrow(bytes)) }
    }

    /// Answers a length query, but never with 0: PyKCS11 and other bindings would skip the real
    /// call, dropping input or the check of a tag. PKCS#11 3.2 §5.2 allows a small overestimate.
    fn answer_query(&self, bytes: usize) {
        self.set_length(bytes.max(1));
    }

    /// Answers a length query, or checks that `bytes` fit. `CKR_BUFFER_TOO_SMALL` reports the length and leaves the
    /// operation active.
    pub(crate) fn check_capacity(&self, bytes: usize) -> Result<Capacity> {
        if self.is_query() {
            self.answer_query(bytes);
            return Ok(Capacity::Queried);
        }
        if !self.holds(bytes) {
            self.set_length(bytes);
            return Err(Code::BUFFER_TOO_SMALL);
        }
        Ok(Capacity::Fits)
    }

    /// Writes the output, or its length if this is a query or the buffer is too small.
    pub(crate) fn write(&self, bytes: &[u8]) -> Result<()> {
        if self.check_capacity(bytes.len())? == Capacity::Fits {
            // SAFETY: the buffer is not null and is large enough, by the caller's contract; `bytes` does not overlap
            // it.
            unsafe { self.buffer.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
            self.set_length(bytes.len());
        }
        Ok(())
    }
}

/// The result of [`Output::check_capacity`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Capacity {
    /// The call was a length query, which has been answered.
    Queried,
    /// The buffer is large enough.
    Fits,
}
