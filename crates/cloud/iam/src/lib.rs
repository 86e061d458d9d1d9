//! Identity and access management: accounts, credentials, policies, and the IAM and STS APIs. The
//! crate also holds the [`Gateway`], through which every service is called and every call is
//! recorded.
//!
//! A request takes this path through a front end, which is one of the processes that serve the AWS
//! APIs from a shared database:
//!
//! 1. [`Iam::authenticate`] verifies the signature and returns a [`Caller`]: the principal with its
//!    parsed policies. It works from in-memory caches (`authentication`, `directory`, `preload`).
//! 2. [`Gateway::call`] applies the account's limits on requests and CPU time (`rate`, `pacing`),
//!    and passes a [`Call`] to the service.
//! 3. The service authorizes the call with [`Call::authorize`], which evaluates the policies
//!    (`policy`).
//! 4. A write starts with [`Call::begin`], which checks the caller again under the account's lock
//!    (`writing`). It ends with [`Call::commit`], which stores the CloudTrail event in the same
//!    transaction. The gateway records the events of all other calls (`events`).
//!
//! Terms used throughout the crate:
//!
//! - The *operator* runs the installation and manages accounts from the command line.
//! - An *entity* is a user, group, role or managed policy. An account's *directory* is the
//!   in-memory copy of all its entities.
//! - A *session* is a set of temporary credentials from STS. A *role chain* is a series of sessions
//!   in which each was obtained with the previous one.
//! - A *revocation* is a call that only removes access or resources. Quotas on bytes let it
//!   through, so that an account at its quota can still lock out an attacker.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "every failure is the `Error` sent to the client")]

mod accounts;
mod api;
mod attempts;
mod audience;
mod authentication;
mod builtin;
mod byte_rate;
mod call;
mod caller;
#[cfg(test)]
mod charges;
mod closing;
mod directory;
mod events;
mod federation;
mod gateway;
mod instance_profiles;
pub mod limits;
mod merge;
mod operation;
mod pacing;
pub mod policy;
mod postponement;
mod preload;
pub mod principals;
mod quotas;
mod rate;
mod records;
mod references;
#[cfg(test)]
mod released_members;
mod revocation;
mod revoking_calls;
mod session_counts;
mod sessions;
mod stored_bytes;
mod stored_policies;
mod sts;
mod suspensions;
mod uses;
mod withheld;
mod writing;

pub use accounts::Credentials;
pub use api::action_scopes;
pub use audience::{Audience, Departure, Named, Subject, SubjectKind};
pub use authentication::{Iam, SCHEMAS};
pub use call::{Call, Origin};
pub use caller::{Basis, Caller, CallerKind, Session};
pub use events::{Activity, CallLog, DENIAL_CODES};
pub use federation::{Federation, OpenTrust, WebIdentity};
pub use gateway::{Gateway, Reply, Service, ServiceInfo};
pub use merge::{InterimCalls, merge_rules};
pub use operation::{Effect, Operation};
pub use postponement::PendingDeletion;
pub use quotas::Quota;
pub use rate::{AccountLimiter, RateLimiter};
pub use records::{Account, AccountState};
pub use references::gaps;
pub use revocation::{Ended, EndedByAccount};
pub use stored_bytes::stored_bytes_by_account;
pub use stored_policies::{
    visit_broad_trusts, visit_open_trusts, visit_policies, visit_unbound_trusts,
};
pub use sts::Sts;
pub use withheld::{ACCESS_KEYS, ACCOUNTS, PRINCIPALS};
