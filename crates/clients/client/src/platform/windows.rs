//! Winsock. Windows has no signals.

use std::io;
use std::net::TcpStream;

pub(crate) use rustix::event::PollFlags;
use rustix::event::{PollFd, Timespec};

pub(crate) const READABLE: PollFlags = PollFlags::RDNORM;
pub(crate) const WRITABLE: PollFlags = PollFlags::WRNORM;
pub(crate) const SEND_FLAGS: i32 = 0;

/// Whether a non-blocking `connect` continues in the background.
pub(crate) fn is_connecting(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock
}

pub(crate) fn poll(stream: &TcpStream, flags: PollFlags, timeout_ms: u16) -> io::Result<bool> {
    let timeout = std::time::Duration::from_millis(timeout_ms.into());
    let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
    Ok(rustix::event::poll(&mut [PollFd::new(stream, flags)], Some(&timeout))? > 0)
}

pub(crate) const fn block_signals() {}
