//! What an event contains: a CloudTrail record of one call, or of one act of the operator or of a
//! service. No event holds a credential, and each has a bounded size.

mod activity;
mod calls;
mod credentials;
mod record;
mod shorten;

pub use activity::Activity;
pub use credentials::hide_credentials;
