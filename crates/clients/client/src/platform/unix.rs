//! Unix sockets and signals.

use std::io;
use std::net::TcpStream;
use std::os::fd::AsFd as _;

use nix::errno::Errno;
use nix::poll::PollFd;
pub(crate) use nix::poll::PollFlags;
use nix::sys::signal::SigSet;
use nix::sys::socket::MsgFlags;

pub(crate) const READABLE: PollFlags = PollFlags::POLLIN;
pub(crate) const WRITABLE: PollFlags = PollFlags::POLLOUT;
pub(crate) const SEND_FLAGS: i32 = MsgFlags::MSG_NOSIGNAL.bits();

/// Whether a non-blocking `connect` continues in the background.
pub(crate) fn is_connecting(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::EINPROGRESS as i32)
}

pub(crate) fn poll(stream: &TcpStream, flags: PollFlags, timeout_ms: u16) -> io::Result<bool> {
    match nix::poll::poll(&mut [PollFd::new(stream.as_fd(), flags)], timeout_ms) {
        Ok(ready) => Ok(ready > 0),
        Err(Errno::EINTR) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

pub(crate) fn block_signals() {
    let _blocked = SigSet::all().thread_block().is_ok();
}
