//! The socket and thread calls that differ between operating systems.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod os;

pub(crate) use os::{
    PollFlags, READABLE, SEND_FLAGS, WRITABLE, block_signals, is_connecting, poll,
};
