//! `casemate-cloud`: the provider's side, which serves AWS's APIs over Casemate clusters.
//!
//! The only `unsafe` is the call of `mallopt` in `allocator.rs`, of `capset` in `service_user.rs`, and of
//! `pre_exec` in `tether.rs`.
#![deny(unsafe_code)]

mod allocator;
mod announcement;
mod backend;
mod backup;
mod closed_accounts;
mod commands;
mod config;
mod error;
mod event_gaps;
mod events;
mod files;
mod first_start;
mod front_end;
mod front_ends;
mod health;
mod kms_clusters;
mod local_events;
mod progress;
mod recovery;
mod schemas;
mod scratch_directories;
mod seal;
mod server;
mod service_user;
mod services;
mod shared_settings;
mod shell;
mod store_interface;
mod tagging;
mod tether;
mod usage_quotas;

use std::process::ExitCode;

use casemate_service::{Log, signals};

const LOG: Log = Log { program: "casemate-cloud", variable: "CASEMATE_CLOUD_LOG" };

fn main() -> ExitCode {
    allocator::release_large_buffers();
    let command = commands::Command::of_this_process();
    LOG.start(command.log_filter()).and_then(|()| command.run()).unwrap_or_else(|error| {
        let exit = error::exit_of(&error);
        LOG.fatal(&casemate_config::with_hint(&error).into(), exit);
        ExitCode::from(exit as u8)
    })
}
