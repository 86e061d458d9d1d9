//! The control plane. The `cloudhsmv2` and EC2 APIs write desired state; the reconciler moves the
//! HSMs toward it through a driver.
#![forbid(unsafe_code)]

mod api;
mod clock;
mod closing;
mod config;
mod deployment;
pub mod driver;
mod ec2;
mod files;
mod installation;
mod limits;
pub mod model;
pub mod network;
pub mod pool;
mod reconciler;
#[cfg(test)]
mod released_members;
pub mod seal_report;
pub mod sealed_credentials;
mod settings;
mod site;

pub use api::CloudHsm;
pub use closing::delete_account;
pub use config::HostingConfig;
pub use deployment::plan::ClusterKind;
pub use deployment::reason::Obstacle;
pub use deployment::remedy::{Remedy, quoted};
pub use deployment::report::start_up_pause;
pub use ec2::Ec2;
pub use installation::abandoned::{AbandonedChain, ChainState};
pub use installation::census::UnknownDaemon;
pub use installation::deletions::DeletionState;
pub use installation::hand_over::{HandOver, HandOverStage};
pub use installation::health::{ClusterHealth, Failure, JobState, MaintenanceState, Voter};
pub use installation::hosted::{BackupKeys, HostedCluster, Placement};
pub use installation::merge::merge_rules;
pub use installation::obstacles::Obstacles;
pub use installation::rotation::{CredentialsFile, Leftover};
pub use installation::usage::Holdings;
pub use installation::{Installation, SCHEMAS};
pub use reconciler::{
    Adoption, Reconciler, Recovery, RestoreOutcome, RestoredCredentials, Salvaged, WrittenBackup,
    copies,
};
pub use settings::{ApiSettings, Quotas};
pub use site::credentials::{KeyForm, RotationStage};
pub use site::error::HostingError;
