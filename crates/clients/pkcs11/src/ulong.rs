//! Conversions of `CK_ULONG`, which has 64 bits on Linux and 32 on Windows.

use cryptoki_sys as ck;

pub(crate) fn widen(number: impl Into<u64>) -> u64 {
    number.into()
}

/// A number that does not fit becomes `CK_UNAVAILABLE_INFORMATION`.
pub(crate) fn narrow(number: impl TryInto<ck::CK_ULONG>) -> ck::CK_ULONG {
    number.try_into().unwrap_or(ck::CK_UNAVAILABLE_INFORMATION)
}
