//! The external key store (XKS) proxy API of AWS KMS, version 1, as a thin layer over the SDK.
//!
//! A server finds the [`Route`] of a request, [authenticates](authenticate) it, parses its
//! [`Request`], and has a [`KeyStore`] answer. This crate has no sockets.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "every failure is the `Error` sent to AWS")]

mod cipher;
mod credentials;
pub mod error;
mod health;
mod key_store;
mod keys;
pub mod limits;
mod request;
mod route;

pub use casemate_aws_wire::{Error, Result};
pub use credentials::{Credential, authenticate};
pub use health::Fleet;
pub use key_store::KeyStore;
pub use request::{Metadata, Request};
pub use route::{Operation, Route, is_path_prefix};
