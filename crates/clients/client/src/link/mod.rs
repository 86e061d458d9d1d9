//! One TLS connection that threads share, without a thread of its own.
//!
//! A thread queues its frame, and whichever thread gets the TLS lock writes the whole queue ([`writing`]). That lock is
//! never held while the socket is full, because the HSM may stop reading until its replies are read. One waiting thread
//! reads for all ([`reading`]), and passes that role on when its own reply arrives. A single thread therefore writes
//! and reads without a context switch. The reader busy-polls before it sleeps, as long as that pays off.

mod frames;
mod pending;
#[cfg(all(unix, feature = "tokio"))]
mod pump;
mod reading;
mod state;
mod writing;

pub(crate) use pending::Pending;
pub(crate) use state::{Established, Link};
