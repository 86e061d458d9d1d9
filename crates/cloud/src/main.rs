//! `casemate-cloud`: the provider's side, which serves AWS's APIs over Casemate clusters.
#![forbid(unsafe_code)]

mod backend;
mod backup;
mod commands;
mod config;
mod error;
mod events;
mod files;
mod front_end;
mod health;
mod kms_clusters;
mod log;
mod server;
mod services;
mod signals;
mod store_interface;
mod tagging;

use std::process::ExitCode;

use clap::Parser as _;

use crate::error::Exit;

fn main() -> ExitCode {
    let command = commands::Command::parse();
    log::start(command.is_server()).and_then(|()| command.run()).unwrap_or_else(|error| {
        let exit = Exit::of(&error);
        log::fatal(&error, exit);
        ExitCode::from(exit as u8)
    })
}
