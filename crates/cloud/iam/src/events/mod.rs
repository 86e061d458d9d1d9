//! What an event contains: a CloudTrail record of one call, or of one act of the operator or of a
//! service. No event holds a credential, and each has a bounded size.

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
