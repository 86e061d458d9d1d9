//! `casemate-cloud`: the provider's side, which serves AWS's APIs over Casemate clusters.
//!
//! The only `unsafe` is the call of `mallopt` in `allocator.rs`.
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
mod front_end;
mod front_ends;
mod health;
mod kms_clusters;
mod recovery;
mod sealing_key;
mod server;
mod services;
mod shared_settings;
mod store_interface;
mod tagging;

use std::process::ExitCode;

use casemate_service::{Log, signals};
use clap::Parser as _;

const LOG: Log = Log { program: "casemate-cloud", variable: "CASEMATE_CLOUD_LOG" };

fn main() -> ExitCode {
    allocator::release_large_buffers();
    let command = commands::Command::parse();
    let filter = if command.is_server() { "info,sqlx=error" } else { "warn,sqlx=error" };
    LOG.start(filter).and_then(|()| command.run()).unwrap_or_else(|error| {
        let exit = error::exit_of(&error);
        LOG.fatal(&error, exit);
        ExitCode::from(exit as u8)
    })
}
