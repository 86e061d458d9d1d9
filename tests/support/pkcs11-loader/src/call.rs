//! Shared by all calls: `CK_RV` as a `Result`, `CK_ULONG` lengths and output buffers.

use cryptoki_sys as ck;

use crate::code::Code;

/// An upper bound on how much longer an output is than its input: a signature, an ML-KEM ciphertext or a wrapped key.
const OUTPUT_OVERHEAD_MAX: usize = 8 * 1024;

#[inline]
pub(crate) const fn check(code: ck::CK_RV) -> Result<(), Code> {
    if code == ck::CKR_OK { Ok(()) } else { Err(Code(code)) }
}

#[inline]
pub(crate) fn ulong(length: usize) -> ck::CK_ULONG {
    ck::CK_ULONG::try_from(length).unwrap_or(ck::CK_ULONG::MAX)
}

/// Looks a function up in the list.
macro_rules! function {
    ($list:expr, $name:ident) => {
        $list.$name.ok_or($crate::code::Code(ck::CKR_FUNCTION_NOT_SUPPORTED))?
    };
}
pub(crate) use function;

/// Passes `buffer` to `call` and returns the number of bytes that it wrote.
#[inline]
pub(crate) fn fill(
    buffer: &mut [u8],
    call: impl FnOnce(*mut ck::CK_BYTE, *mut ck::CK_ULONG) -> ck::CK_RV,
) -> Result<usize, Code> {
    let mut length = ulong(buffer.len());
    check(call(buffer.as_mut_ptr(), &raw mut length))?;
    Ok(usize::try_from(length).unwrap_or(usize::MAX))
}

/// Allocates a buffer for the output of that many bytes of input, and returns what `write` put there.
pub(crate) fn allocated(
    input: usize,
    write: impl FnOnce(&mut [u8]) -> Result<usize, Code>,
) -> Result<Vec<u8>, Code> {
    let mut buffer = vec![0; input.saturating_add(OUTPUT_OVERHEAD_MAX)];
    let length = write(&mut buffer)?;
    buffer.truncate(length);
    Ok(buffer)
}

/// Passes a new output buffer to `call` and returns the bytes that it wrote.
pub(crate) fn output(
    input: usize,
    call: impl FnOnce(*mut ck::CK_BYTE, *mut ck::CK_ULONG) -> ck::CK_RV,
) -> Result<Vec<u8>, Code> {
    allocated(input, |buffer| fill(buffer, call))
}
