//! `libcasemate_pkcs11.so`: Casemate's PKCS#11 module, with interfaces 2.40, 3.0 and 3.2.
//!
//! ```text
//! application ─▶ entry::C_…  (pointers to slices, errors to return codes; the unsafe code)
//!                   └▶ functions::…  (safe Rust: sessions, operations, objects)
//!                          └▶ casemate_sdk::Client  (keys, streaming, login, failover)
//! ```
//!
//! It runs inside other programs, so it starts threads only for DNS lookups, installs no exit hooks, and keeps only one
//! small record after `C_Finalize`. Each cluster has a slot, whose token is present even when every HSM is down. On
//! 64-bit platforms a token object's handle is its reference in the cluster, and so is the same in every process.
//! Session objects are held here, sealed. Sessions, handles and logins are independent of connections, so an HSM's
//! restart causes no error.
//!
//! Source: PKCS#11 3.2 (OASIS), §5 for the functions.
#![warn(
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::string_slice,
    clippy::wildcard_enum_match_arm
)]

mod abi;
mod attributes;
mod code;
mod entry;
mod exports;
mod functions;
mod gcm_iv;
mod handles;
mod interfaces;
mod library;
mod log;
mod mechanism;
mod objects;
mod operations;
mod pin;
mod platform;
mod prefetch;
mod process;
mod profile;
mod refusals;
mod sessions;
mod slots;
mod token;
mod token_handles;
mod ulong;

use casemate_linkage as _;
use cryptoki_sys::{
    CK_FLAGS, CK_FUNCTION_LIST_PTR_PTR, CK_INTERFACE_PTR, CK_INTERFACE_PTR_PTR, CK_RV,
    CK_ULONG_PTR, CK_UTF8CHAR_PTR, CK_VERSION_PTR,
};

/// `C_GetFunctionList`: the functions of version 2.40.
///
/// # Safety
/// `list` is NULL or may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn C_GetFunctionList(list: CK_FUNCTION_LIST_PTR_PTR) -> CK_RV {
    // SAFETY: the caller's contract is passed on.
    unsafe { interfaces::function_list(list) }
}

/// `C_GetInterfaceList`: all interfaces.
///
/// # Safety
/// `interfaces` is NULL or has room for `*count` entries; `count` is NULL or may be read and written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn C_GetInterfaceList(
    interfaces: CK_INTERFACE_PTR,
    count: CK_ULONG_PTR,
) -> CK_RV {
    // SAFETY: the caller's contract is passed on.
    unsafe { interfaces::list(interfaces, count) }
}

/// `C_GetInterface`: one interface by name, version and flags. The default is 3.0.
///
/// # Safety
/// `name` is NULL or NUL-terminated; `version` is NULL or readable; `interface` is NULL or writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn C_GetInterface(
    name: CK_UTF8CHAR_PTR,
    version: CK_VERSION_PTR,
    interface: CK_INTERFACE_PTR_PTR,
    flags: CK_FLAGS,
) -> CK_RV {
    // SAFETY: the caller's contract is passed on.
    unsafe { interfaces::find(name, version, interface, flags) }
}
