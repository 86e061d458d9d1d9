//! Cluster administration: lifecycle, users, members, settings, status, backups and audit logs.
//!
//! ```no_run
//! use casemate_sdk::admin::{Admin, Config, Credentials, Role};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let credentials = Credentials::new("admin", "admin-password").with_role(Role::Admin);
//! let admin = Admin::log_in(Config::find()?, credentials)?;
//! admin.create_user("app", Role::CryptoUser, "app-password")?;
//! println!("{}", admin.survey()?.health.name());
//! # Ok(())
//! # }
//! ```

pub mod audit;
pub mod backup;
mod bundle;
mod certificate;
mod client_config;
mod connection;
pub mod custody;
mod customer;
mod error;
mod files;
mod key_attestation;
mod lifecycle;
mod members;
mod mtls;
mod replace;
mod replica;
mod restriction;
mod revocation;
mod self_test;
mod settings;
mod status;
mod timestamp;
mod user_keys;
mod users;
mod zeroize;

pub use crate::Credentials;
pub use casemate_client::survey::Health;
pub use casemate_client::{
    ClientError, Config, ConfigError, ConfigFile, Trust, allow_expired_certificate,
};
pub use casemate_protocol::identity::{ClusterId, HsmId, Incarnation};
pub use casemate_protocol::limits::HSMS_MAX;
pub use casemate_protocol::messages::{JoinPolicy, Lifecycle, Majority};
pub use casemate_protocol::{Error as Refusal, Role};
pub use certificate::Renewal;
pub use client_config::{ClientConfig, update_addresses, updated_addresses};
pub use connection::{Admin, trust_of};
pub use customer::CustomerKey;
pub use error::AdminError;
pub use key_attestation::KeyAttestation;
pub use lifecycle::{CertificateRequest, ClusterIdentity};
pub use members::{PendingHsm, PendingHsms, Removal};
pub use mtls::{MtlsPolicy, TrustAnchor};
pub use replace::Replacement;
pub use replica::Replica;
pub use restriction::{ExposedKey, UserReview};
pub use self_test::{LastSelfTest, SelfTest};
pub use settings::{Attestation, Pcrs, Settings, SettingsChange};
pub use status::{ClusterStatus, LogHead, LogRetention, Member, MemberHealth, Survey, Voters};
pub use user_keys::{KeyChange, UserKeysChange};
pub use users::User;
