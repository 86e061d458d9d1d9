//! Makes the HSM daemons that `dev run` starts exit with it, even if it is killed.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;

/// Asks the kernel to kill the child process when its parent dies.
///
/// If the parent dies before the request takes effect, the daemon never receives its passphrase,
/// and exits by itself.
#[expect(unsafe_code, reason = "the standard library has no option for a parent-death signal")]
pub(crate) fn end_with_parent(command: &mut Command) {
    // SAFETY: the closure makes one system call, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(|| Ok(set_pdeathsig(Signal::SIGKILL)?)) };
}
