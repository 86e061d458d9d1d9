//! The structures of `openssl/core.h`, and C's strings and buffers.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::ptr;

use casemate_crypto::{Secret, Wiped};

use super::params::{List, Param};
use crate::error::{Error, Result};
use crate::parameters::Value;

/// `OSSL_KEYMGMT_SELECT_*`.
pub(super) const PRIVATE_KEY: c_int = 0x01;
pub(super) const PUBLIC_KEY: c_int = 0x02;
pub(super) const DOMAIN_PARAMETERS: c_int = 0x04;
pub(super) const KEY_PAIR: c_int = PRIVATE_KEY | PUBLIC_KEY;

/// `OSSL_OBJECT_PKEY`.
pub(super) const OBJECT_KEY: Value = Value::Integer(2);

/// `OSSL_DISPATCH`.
#[derive(Clone, Copy)]
#[repr(C)]
pub(super) struct Dispatch {
    pub(super) id: c_int,
    pub(super) function: *const c_void,
}

/// Builds a dispatch table from the numbers of `openssl/core_dispatch.h`, and ends it.
macro_rules! dispatch {
    ($($id:literal => $function:expr),* $(,)?) => {
        &[
            $($crate::ffi::abi::Dispatch { id: $id, function: $function as *const std::ffi::c_void },)*
            $crate::ffi::abi::Dispatch { id: 0, function: std::ptr::null() },
        ]
    };
}
pub(super) use dispatch;

/// A string that OpenSSL passes for the duration of a call, or null.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(super) struct Text(*const c_char);

impl Text {
    pub(super) const NULL: Self = Self(ptr::null());

    pub(super) fn get(&self) -> Option<&str> {
        // SAFETY: a pointer that is not null came from OpenSSL, as a C string.
        (!self.0.is_null()).then(|| unsafe { CStr::from_ptr(self.0) })?.to_str().ok()
    }
}

/// # Safety
/// `data` has `length` readable bytes for `'a`, or is null.
pub(super) const unsafe fn bytes<'a>(data: *const u8, length: usize) -> &'a [u8] {
    // SAFETY: the caller's contract.
    if data.is_null() { &[] } else { unsafe { std::slice::from_raw_parts(data, length) } }
}

/// An output buffer, which is null if the caller asks for the size that it needs.
pub(super) struct Output<'a> {
    buffer: *mut u8,
    length: &'a mut usize,
    room: usize,
}

impl<'a> Output<'a> {
    /// # Safety
    /// A buffer that is not null has `room` writable bytes for `'a`.
    pub(super) const unsafe fn new(buffer: *mut u8, length: &'a mut usize, room: usize) -> Self {
        Self { buffer, length, room }
    }

    /// Answers a question for the size with `bytes_max`, and otherwise writes what `make` returns.
    pub(super) fn fill<T: AsRef<[u8]>>(
        self,
        bytes_max: usize,
        make: impl FnOnce() -> Result<T>,
    ) -> Result<()> {
        if self.buffer.is_null() {
            *self.length = bytes_max;
            return Ok(());
        }

        let made = make()?;
        let made = made.as_ref();
        if made.len() > self.room {
            return Err(Error::Argument("the output buffer is too small"));
        }
        // SAFETY: the contract of `new`, and the check above.
        unsafe { self.buffer.copy_from_nonoverlapping(made.as_ptr(), made.len()) };
        *self.length = made.len();
        Ok(())
    }
}

/// The argument that OpenSSL passes along with a callback.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(super) struct Argument(*mut c_void);

/// `OSSL_CALLBACK`.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(super) struct Callback(unsafe extern "C" fn(*const Param, Argument) -> c_int);

impl Callback {
    pub(super) fn call(self, argument: Argument, values: Vec<(&'static CStr, Value)>) -> c_int {
        let list = List::new(values);
        // SAFETY: OpenSSL has passed both the callback and its argument, and the list outlives the call.
        unsafe { (self.0)(list.as_ptr(), argument) }
    }
}

/// `OSSL_PASSPHRASE_CALLBACK`.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(super) struct Passphrase(
    Option<unsafe extern "C" fn(*mut u8, usize, &mut usize, *const Param, Argument) -> c_int>,
);

impl Passphrase {
    /// `PEM_BUFSIZE`.
    pub(super) const BYTES_MAX: usize = 1_024;

    pub(super) fn ask(self, argument: Argument) -> Option<Secret> {
        let (mut buffer, mut length) = (Wiped::from(vec![0; Self::BYTES_MAX]), 0);
        let prompt = List::new(vec![(c"info", Value::text("the HSM (user:password)"))]);
        // SAFETY: OpenSSL has passed both the callback and its argument, and the buffer has the stated size.
        let done = unsafe {
            (self.0?)(buffer.as_mut_ptr(), Self::BYTES_MAX, &mut length, prompt.as_ptr(), argument)
        };
        buffer.get(..length).filter(|pin| done > 0 && !pin.is_empty()).map(Secret::from_slice)
    }
}
