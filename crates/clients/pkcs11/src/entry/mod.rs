//! The C entry points, which convert pointers to slices and call [`crate::functions`].
//!
//! Each is `unsafe` for the reason given in [`crate::abi`]: the caller guarantees that its pointers are valid for their
//! lengths. That is "the caller's contract" in the SAFETY comments.
#![expect(non_snake_case, reason = "each is named as PKCS#11 names it")]
#![expect(
    clippy::multiple_unsafe_ops_per_block,
    reason = "the pointers of one call share the caller's contract"
)]

pub(crate) mod cipher;
pub(crate) mod digest;
pub(crate) mod general;
pub(crate) mod key;
pub(crate) mod message;
pub(crate) mod object;
pub(crate) mod session;
pub(crate) mod sign;
pub(crate) mod unsupported;

use casemate_sdk::Buffer;
use cryptoki_sys as ck;

use crate::abi::{self, Output};
use crate::code::Result;

/// Copies a possibly secret input, so that the output may overlap it.
///
/// # Safety
/// The caller's contract.
unsafe fn copied(pointer: *const u8, length: ck::CK_ULONG) -> Result<Buffer> {
    // SAFETY: the caller's contract.
    unsafe { abi::slice(pointer, length) }.map(Buffer::from)
}

/// Copies an input, and checks an output.
///
/// # Safety
/// The caller's contract.
unsafe fn copied_and_output(
    input: (*const u8, ck::CK_ULONG),
    output: (*mut u8, *mut ck::CK_ULONG),
) -> Result<(Buffer, Output)> {
    // SAFETY: the caller's contract.
    unsafe { Ok((copied(input.0, input.1)?, Output::new(output.0, output.1)?)) }
}
