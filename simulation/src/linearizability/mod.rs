//! A linearizability checker: Wing and Gong's search, with Lowe's memoization.
//!
//! It picks an operation that no other must precede, checks its result against the model, continues with the rest, and
//! backtracks on failure. An operation with an unknown outcome takes effect at any time after its invocation, or never.
//! The search is exponential in concurrency, so a history is partitioned by object, user and setting; linearizability
//! is compositional (Herlihy and Wing, 1990, theorem 1).
//!
//! Sources: J. Wing, C. Gong: Testing and Verifying Concurrent Objects (1993); G. Lowe: Testing for Linearizability
//! (2017).

mod checker;
pub mod models;

pub use checker::{Entry, Model, NotLinearizable, check};
