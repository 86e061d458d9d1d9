//! Makes the HSMs of `dev run` die with it, also when it is killed.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;

/// A daemon whose parent dies before this call gets no passphrase, and exits by itself.
#[expect(unsafe_code, reason = "the standard library has no option for a parent-death signal")]
pub(crate) fn end_with_parent(command: &mut Command) {
    // SAFETY: the closure makes one system call, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(|| Ok(set_pdeathsig(Signal::SIGKILL)?)) };
}
