//! Web identity federation: lets workloads and people assume a role with a token from an OpenID
//! Connect (OIDC) issuer.
//!
//! The operator permits *issuers* for the whole installation. An account then registers a
//! *provider* for an issuer, and names the provider in a role's trust policy.
//!
//! ```text
//! entry            takes an unsigned request from its token to the gateway
//! assume           `AssumeRoleWithWebIdentity`, and its trust policy check
//! shared_issuers   keeps a role from trusting an issuer's other customers
//! identity         what a verified token means to policies and sessions
//! providers        an account's OIDC providers
//! ```

mod assume;
mod entry;
mod identity;
mod providers;
mod shared_issuers;

pub(crate) use assume::assume_role_with_web_identity;
pub use entry::Federation;
pub use identity::WebIdentity;
pub(crate) use providers::{Provider, SCHEMA};
pub use shared_issuers::OpenTrust;
pub(crate) use shared_issuers::admitting_all;
