//! `casemate_ksp.dll`, a CNG Key Storage Provider over the SDK (docs/use/windows.md).
//!
//! ```text
//! ncrypt.dll ─▶ windows::…  (function table, pointers, handles; all the unsafe code)
//!                  └▶ key, properties  (a CNG key's states and operations)
//!                        └▶ store, provider ─▶ casemate_sdk::Client
//! ```
//!
//! The host may be LSASS, so handles are table entries rather than pointers, panics are caught, and
//! there is no user interface. Everything outside `windows` is compiled and tested on every platform.
#![cfg_attr(not(windows), expect(dead_code, reason = "only tests call it on other platforms"))]
#![warn(
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::string_slice,
    clippy::wildcard_enum_match_arm
)]

mod algorithm;
mod blob;
mod error;
mod flags;
mod handles;
mod kdf;
mod key;
mod padding;
mod properties;
mod provider;
mod store;
#[cfg(test)]
mod tests;
mod text;
#[cfg(windows)]
mod windows;

#[cfg(windows)]
pub use windows::registration;
