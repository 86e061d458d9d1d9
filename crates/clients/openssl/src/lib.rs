//! `libcasemate_openssl.so`: a provider for OpenSSL 3.0 to 4.0, and an engine that loads that provider.
//!
//! ```text
//! OpenSSL ─▶ ffi::…  (dispatch tables, parameters, the error stack; all the unsafe code)
//!              ├▶ reference, command   (what a file or a command line means)
//!              └▶ signing, decryption, generation ─▶ key ─▶ account ─▶ casemate_sdk::Client
//! ```
//!
//! The provider holds only keys that are in an HSM. It never exports a private half, so OpenSSL returns to it for each
//! use of such a key. Everything else, such as a server's ephemeral keys, stays with OpenSSL's own providers.
//!
//! The library does not link libcrypto, so one binary serves every version. It starts threads only for a program that
//! uses ASYNC jobs.
//!
//! Sources: OpenSSL's `provider-base(7)`, and the `provider-*(7)` page of each operation.
#![deny(unsafe_code)]

mod account;
mod asn1;
mod command;
mod decryption;
mod digest;
mod error;
#[expect(unsafe_code, reason = "OpenSSL calls it, and it calls OpenSSL")]
mod ffi;
mod generation;
mod key;
mod log;
mod name;
mod operation;
mod parameters;
mod public_key;
mod reference;
mod settings;
mod signing;
mod workers;

use casemate_linkage as _;

#[doc(hidden)]
pub use self::reference::uri_in;
