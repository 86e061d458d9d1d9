//! `casemate-cloud`: the provider's side, which serves AWS's APIs over Casemate clusters.
//!
//! The only `unsafe` is the call of `mallopt` in `allocator.rs`.
#![deny(unsafe_code)]

mod allocator;
mod closed_accounts;
mod commands;
mod first_start;
mod front_end;
mod server;
mod services;
mod shell;
mod storage;
mod tagging;

use std::process::ExitCode;

use casemate_installation::error;
use casemate_installation::service_user::forbid_core_dumps;
use casemate_service::{Log, signals};

const LOG: Log = Log { program: "casemate-cloud", variable: "CASEMATE_CLOUD_LOG" };

fn main() -> ExitCode {
    allocator::release_large_buffers();
    let command = commands::Command::of_this_process();
    let started = LOG.start(command.log_filter()).and_then(|()| Ok(forbid_core_dumps()?));
    started.and_then(|()| command.run()).unwrap_or_else(|error| {
        let exit = error::exit_of(&error);
        LOG.fatal(&casemate_config::with_hint(&error).into(), exit);
        ExitCode::from(exit as u8)
    })
}
