//! The command line against real clusters: every command, its output for people and for programs, its refusals.
#![forbid(unsafe_code)]
#![expect(clippy::expect_used, clippy::unwrap_used, reason = "what a test cannot do fails it")]

mod audit;
mod by_hand;
mod config_file;
mod controls;
mod crypto;
mod daemon;
mod dev;
mod dual_control;
mod keys;
mod passphrases;
mod shell;
mod usage;
mod users;
