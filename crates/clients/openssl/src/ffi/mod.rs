//! The C side: what OpenSSL calls, and what the library calls in OpenSSL.
//!
//! A function in a dispatch table declares its pointers as references, boxes and the wrappers of [`abi`], which have
//! the same representation. OpenSSL's contract for that function is what makes them valid: it passes back the context
//! that the library has returned, does not use one context from two threads, and frees each once. Such a function is
//! therefore never called from Rust with other values.

mod abi;
mod cipher;
mod context;
mod core;
mod decoder;
mod encoder;
mod engine;
mod guard;
mod job;
mod keymgmt;
mod libcrypto;
mod params;
mod process;
mod provider;
mod signature;
mod store;

pub(crate) use self::process::PerProcess;
