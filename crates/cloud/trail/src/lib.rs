//! The equivalent of CloudTrail: the `cloudtrail` API, and a *trail* of signed event files in an
//! object store or a directory.
//!
//! Each front end uploads its own events as *log files*, and records their hashes in the database.
//! Once per period, one front end lists those hashes in a signed *digest*, which also names the
//! previous digest. The digests thus form a *chain*. There is one chain for each *stream*, which is
//! a pair of account and region. Digests also name the newest digests of other chains, so that the
//! removal of a whole chain is detected.
//!
//! The files have the format that the AWS CLI's `validate-logs` checks. `delivery` writes the log
//! files, `signing` writes the digests, and `verify` checks both.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

mod api;
mod config;
mod delivery;
mod digest;
mod keys;
mod layout;
mod parallel;
mod records;
#[cfg(test)]
mod released_members;
mod signing;
mod store;
#[cfg(test)]
mod tests;
mod trail;
mod verify;

pub use api::CloudTrail;
pub use config::TrailConfig;
pub use delivery::{Place, place};
pub use digest::verify_digest;
pub use keys::{PublicKeys, Signer};
pub use records::{KEYS_TABLE, SCHEMA, add_keys, merge_rules, newest_digests};
pub use trail::{Settings, Trail, TrailState};
pub use verify::{ChainReport, Fault, Selection, verify};

/// A failure, with a message for the operator.
pub type Error = Box<dyn std::error::Error + Send + Sync>;
/// The result of an operation of this crate.
pub type Result<T> = std::result::Result<T, Error>;
