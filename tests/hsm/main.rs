//! Tests of one daemon.

mod daemon;
mod faults;
mod leaks;
mod platform;
mod robustness;
