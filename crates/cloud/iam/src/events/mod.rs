//! Builds events. An event is the CloudTrail record of one API call, one command of the operator,
//! or one step that a service takes by itself. No event contains a secret credential, and each has
//! a bounded size.
//!
//! - `details` collects what a service reports during a call, and `calls` turns that into events.
//! - `activity` builds the events that no API call causes.
//! - `revoked` finds the account that should receive the event of a rejected access key.
//! - `record` and `json` write an event as a line of JSON.
//! - `members` and `error_codes` use CloudTrail's spellings, and `shorten` enforces the size
//!   limits.
//!
//! The `casemate_events` crate stores the events.

mod activity;
mod calls;
mod details;
mod error_codes;
mod json;
mod members;
mod record;
mod revoked;
mod shorten;

pub use self::activity::Activity;
pub use self::calls::CallLog;
pub(crate) use self::details::Details;
pub use self::error_codes::DENIAL_CODES;
pub(crate) use self::revoked::{KeyOwner, SCHEMA, remember_deleted_key};
