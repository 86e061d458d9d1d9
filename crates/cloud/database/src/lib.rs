//! The cloud's metadata store, on SQLite or PostgreSQL. It never holds plaintext key material.
//!
//! A *record* is a JSON document, and each [`Record`] type has a table. A record is addressed by
//! its id and listed by its *scope*, such as an account and region. The fields of the JSON are
//! called *members*. Each record carries a MAC under [`RecordKeys`], and a rewrite keeps the
//! members that a later release has added. A *blob* is a large opaque value with a name.
//!
//! A *front end* is a process that serves the cloud's APIs, and several front ends can share one
//! database. A write [`Transaction`] locks one account or the whole database, which makes it
//! serializable on both engines. It lists the records that it has changed in the *journal*. Every
//! front end polls the journal to invalidate its caches, and the backup reads the journal to find
//! out what an incremental export must contain.
//!
//! `engine` provides connections, `records` and `reads` read through them, and `transaction` and
//! `locks` write, in one round trip with `presumption`. `cache`, `views` and `preload` keep records
//! in memory, and `monitor` runs the poll. `transfer` exports and imports a database for backups
//! and restores, and `merge` brings back writes that the database has lost.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "every failure is an `Error` of the storage layer")]

mod admission;
mod authentic;
mod authentication;
mod blobs;
mod cache;
mod connection_limit;
mod database;
mod engine;
mod error;
mod footprint;
mod history;
mod journal;
mod last_known;
mod leases;
mod lock_deadline;
mod locks;
mod members;
mod merge;
mod monitor;
mod on_use;
mod preload;
mod presumption;
mod properties;
mod reads;
mod records;
mod references;
#[cfg(test)]
mod released_members;
mod replication;
mod round_trips;
mod schema;
mod secrets;
mod sizes;
mod slices;
mod tables;
#[cfg(test)]
mod tests;
mod transaction;
mod transfer;
mod unknown;
mod views;
mod writes;

pub use admission::Admission;
pub use authentication::{RecordKeys, Refusal, Review, Trust};
pub use cache::{Cache, Evict, Reservation};
pub use database::{Database, SCHEMAS};
pub use engine::{Engine, EngineError, url_parameter};
pub use error::{Error, Result};
pub use footprint::{allocation, footprint, heap_bytes};
pub use history::{HistoryBatch, HistoryFilter, HistoryStream};
pub use journal::bookmark::Bookmark;
pub use journal::lost::{Branch, Ledger, LostWrites};
pub use journal::position::{Position, Shipping};
pub use journal::withheld::{
    CredentialTable, Revocation, Revocations, RevokedSearch, Standing, Withheld,
};
pub use last_known::LastKnown;
pub use lock_deadline::as_one_call;
pub use members::Members;
pub use merge::{
    Base, Comparison, Conflict, Draft, Effect, FirstLost, Fork, Merge, Merged, Preview, Reported,
    Rules, Shape, Unit, WrittenSinceBase,
};
pub use monitor::State;
pub use on_use::{ON_USE_MIB, OnUse, Ticket};
pub use preload::{CacheState, Charge, Loaded, Preload, Preloader, Source};
pub use presumption::Attempted;
pub use reads::{Found, Range, Reads};
pub use records::Record;
pub use references::{Gap, Reference};
pub use replication::Replication;
pub use round_trips::{all_together, count_round_trips, note_round_trips, together};
pub use schema::{Migration, Schema};
pub use secrets::{Encrypted, SecretCipher, Secrets};
pub use sizes::Owned;
pub use transaction::{Outcome, Transaction};
pub use transfer::{Entry, Export, Import, Since};
pub use views::{LastView, Sorted, View, Views};
pub use writes::Writes;

fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
