//! Certificate path validation, shared by the HSM and its clients.
//!
//! ```text
//! trust anchor ──▶ intermediate CAs, if any ──▶ cluster certificate (CN = cluster id) ──▶ each HSM's TLS certificate
//! ```
//!
//! A web PKI validator cannot check this chain: the cluster certificate is not a CA, and
//! `openssl x509 -req` issues it as X.509 version 1. A *bundle* is concatenated DER certificates.
//!
//! HSMs call this crate while applying the log, so a change in what it accepts needs a feature level.
#![forbid(unsafe_code)]

mod certificate;
mod path;
mod signature;
#[cfg(test)]
mod tests;

pub use certificate::{Certificate, Validity, ValidityError, from_pem, parse_all};
pub use path::{CERTIFICATES_MAX, Path, PathError, PathValidator};
pub use signature::Algorithms;
