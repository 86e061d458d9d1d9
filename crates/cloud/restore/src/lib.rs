//! The I/O of restores, drills and merges. `casemate-restore-rules` has their decisions.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

mod completeness;
mod credentials;
pub mod deleted_key;
pub mod discard;
pub mod drill;
pub mod extract;
pub mod hand_over;
pub mod merge;
pub mod recover;
pub mod restore;
pub mod schemas;
pub mod scratch;
pub mod source;
mod trail_keys;
