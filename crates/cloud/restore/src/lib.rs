//! Carries out restores, drills, merges and hand-overs of a cloud installation.
//!
//! In `docs/internals/backup-and-restore.md`, this crate is "The path of a restore" and "The path
//! of a merge". It reads the store through `casemate-backup`, takes its decisions from
//! `casemate-restore-rules`, and changes the database and the clusters.
//!
//! - [`restore`] rebuilds an installation from a restore point.
//! - [`drill`] rehearses that in a temporary installation, see [`scratch`].
//! - [`merge`] brings lost writes back into a running installation, and [`discard`] gives them up.
//! - [`recover`] rebuilds clusters that have lost their majority.
//! - [`deleted_key`] brings back one deleted key.
//! - [`extract`] writes the credentials or the clusters' backups to files.
//! - [`hand_over`] stops an installation so that it can be restored elsewhere without a loss.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

mod completeness;
mod credentials;
pub mod deleted_key;
pub mod discard;
pub mod drill;
pub mod extract;
pub mod hand_over;
mod hints;
mod isolation;
pub mod merge;
mod plaintext;
mod question;
pub mod recover;
pub mod restore;
pub mod schemas;
pub mod scratch;
pub mod source;
mod steps;
mod trail_keys;
