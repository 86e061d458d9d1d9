//! The control plane, which creates and maintains HSM clusters.
//!
//! The `cloudhsmv2` and EC2 APIs only write the desired state to the database. The reconciler, a
//! background loop, moves the HSMs toward that state through a driver, which starts and stops the
//! HSM daemons. [`Installation`] connects the parts.
//!
//! An *installation* is one deployment of the cloud. The *provider* runs it, and a *front end* is
//! one of the server processes that share its database. A *service cluster* belongs to the provider
//! and holds the keys of KMS and of the control plane. Every other cluster belongs to a customer,
//! who is also called a *tenant*. A *daemon* is the process of one HSM, or of one *witness*, which
//! votes in its cluster but holds no keys. A *pool* is a set of prepared hosts on which the `pool`
//! driver runs daemons.
//!
//! In the database, a *record* is an authenticated row that backups include. A *note* is a named
//! value that concerns only this copy of the database and is never backed up.
#![forbid(unsafe_code)]

mod access;
mod agreed_clock;
mod api;
mod backups;
mod clock;
mod closing;
mod clusters;
mod config;
mod context;
mod credentials;
mod deletions;
mod deployment;
pub mod driver;
mod ec2;
mod files;
mod hosts;
mod installation;
mod limits;
mod maintenance;
mod merge;
mod mirror;
pub mod model;
pub mod network;
mod owned;
pub mod pool;
mod reconciler;
#[cfg(test)]
mod released_members;
mod restore;
mod rotation;
pub mod seal_report;
mod settings;
mod watch;

pub use access::secrets_key::SecretsKey;
pub use access::service::ServiceAccess;
pub use access::service_admin::AdminLogin;
pub use access::tenant::TenantAccess;
pub use access::trail_key::TrailKey;
pub use agreed_clock::AgreedClock;
pub use api::CloudHsm;
pub use backups::{Backups, Holdings, WrittenBackup, copies};
pub use closing::delete_account;
pub use clusters::adoption::Adoption;
pub use clusters::census::{Census, UnknownDaemon};
pub use clusters::hand_over::{HandOver, HandOverStage, HandOvers};
pub use clusters::health::{ClusterHealth, Voter};
pub use clusters::{Clusters, HostedCluster, Placement};
pub use config::{HostingConfig, Isolation};
pub use context::credentials::{KeyForm, RotationStage};
pub use context::error::{HostingError, NAME_RECOVERY_KEY};
pub use credentials::{
    ActiveCredentials, BackupKeys, Creation, CredentialsFile, RestoredCredentials,
};
pub use deletions::abandoned::{AbandonedChain, AbandonedChains, ChainState};
pub use deletions::postponement::postpone_deletions;
pub use deletions::{DeletionState, Deletions};
pub use deployment::plan::ClusterKind;
pub use deployment::reason::Obstacle;
pub use deployment::remedy::{Remedy, quoted};
pub use deployment::report::start_up_pause;
pub use ec2::Ec2;
pub use hosts::PoolHosts;
pub use installation::{Installation, SCHEMAS};
pub use maintenance::{Failure, JobState, Maintenance, MaintenanceState, Obstacles};
pub use merge::merge_rules;
pub use owned::OWNED_TABLES;
pub use reconciler::Reconciler;
pub use restore::{Recovery, RestoreOutcome, Restorer, Salvage};
pub use rotation::{Leftover, Recipients, Rotation};
pub use settings::{ApiSettings, Quotas};
pub use watch::{Difference, Inspection, Inspector, ServiceWatch};
