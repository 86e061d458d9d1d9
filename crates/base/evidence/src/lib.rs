//! Verifies that a host runs an image that the customer accepts (docs/internals/evidence.md).
//!
//! ```text
//! host ── Offer ──▶ verifier ── Challenge ──▶ host ── Evidence ──▶ AcceptList::verify
//! ```
//!
//! The exchange is the same for a TPM and for SEV-SNP. This crate has no I/O or clock, and verifies without randomness. HSMs call it while
//! applying the log, so a change in what it accepts needs a feature level.
#![forbid(unsafe_code)]

pub mod boot;
mod challenge;
mod evidence;
mod list;
mod refusal;
pub mod snp;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod tpm;
mod verify;

pub use challenge::{
    ALL_OFFERS_REQUEST, CHALLENGE_BYTES_MAX, Challenge, ChallengeSecret, OFFER_BYTES_MAX, Offer,
};
pub use evidence::{EVIDENCE_BYTES_MAX, Evidence, Kind};
pub use list::{AcceptList, ListError, SIGNED_LIST_BYTES_MAX, SignedList};
pub use refusal::Refusal;
pub use verify::Verified;
