//! The external key store (XKS) proxy API of AWS KMS, version 1, as a thin layer over the SDK.
//!
//! A server finds the [`Route`] of a request, [authenticates](authenticate) it, parses its
//! [`Request`], and has a [`KeyStore`] answer. KMS uses the other side, in [`client`]. This crate
//! has no sockets.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "every failure is the `Error` sent to AWS")]

mod cipher;
pub mod client;
mod credentials;
pub mod error;
mod health;
mod key_store;
mod keys;
pub mod limits;
mod request;
mod route;

pub use casemate_aws_wire::{Error, Result};
pub use cipher::Sealed;
pub use credentials::{Credential, authenticate};
pub use health::Fleet;
pub use key_store::KeyStore;
pub use request::{Call, Metadata, Request};
pub use route::{Operation, Route, is_key_id, is_path_prefix, is_uri_path};
