//! A socket that is safe to use inside another program's process.
//!
//! - A write to a closed connection returns an error instead of raising `SIGPIPE`. The standard library ensures that
//!   for plain writes, but not for the vectored ones that TLS uses.
//! - A forked child's copy would keep the connection open, so the creating process shuts it down explicitly. No other
//!   process does, so a child cannot end its parent's connection.
//! - TCP keepalives stop firewalls from dropping an idle connection, and detect a dead peer.

use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use socket2::{Domain, SockRef, TcpKeepalive, Type};

use crate::platform::{self, PollFlags};

/// The keepalive idle time and interval. Cloud firewalls drop idle flows after four minutes.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// Creates an unconnected TCP socket for the given destination, for example in another network namespace.
pub type SocketFactory = Arc<dyn Fn(SocketAddr) -> io::Result<TcpStream> + Send + Sync>;

/// Returns where to connect for an HSM's address, or `None` if it must not be dialed.
pub type AddressMap = Arc<dyn Fn(SocketAddr) -> Option<SocketAddr> + Send + Sync>;

/// A non-blocking socket.
pub(crate) struct Socket {
    stream: TcpStream,
    /// The process that created it.
    process: u32,
}

impl Socket {
    /// Starts connecting.
    pub(crate) fn connect(to: SocketAddr, factory: Option<&SocketFactory>) -> io::Result<Self> {
        let socket = match factory {
            Some(create) => create(to)?.into(),
            None => socket2::Socket::new(Domain::for_address(to), Type::STREAM, None)?,
        };
        socket.set_nonblocking(true)?;
        // Winsock rejects options while a socket is connecting.
        socket.set_tcp_nodelay(true)?;
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
        socket.set_tcp_keepalive(&keepalive)?;
        match socket.connect(&to.into()) {
            Err(error) if !platform::is_connecting(&error) => Err(error),
            _ => Ok(Self { stream: TcpStream::from(socket), process: std::process::id() }),
        }
    }

    pub(crate) fn peer(&self) -> Option<SocketAddr> {
        self.stream.peer_addr().ok()
    }

    /// Returns the error of a failed connection attempt.
    pub(crate) fn take_error(&self) -> io::Result<Option<io::Error>> {
        self.stream.take_error()
    }

    /// Waits for the events in `flags`, and returns whether one occurred.
    pub(crate) fn ready(&self, flags: PollFlags, time: Duration) -> io::Result<bool> {
        platform::poll(&self.stream, flags, u16::try_from(time.as_millis()).unwrap_or(u16::MAX))
    }

    /// Shuts the connection down and wakes its waiters, unless another process created it.
    pub(crate) fn shut_down(&self) {
        if self.process == std::process::id() {
            // It may already be closed.
            drop(self.stream.shutdown(Shutdown::Both));
        }
    }
}

#[cfg(unix)]
impl std::os::fd::AsFd for Socket {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.shut_down();
    }
}

impl Read for &Socket {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        (&self.stream).read(room)
    }
}

impl Write for &Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        SockRef::from(&self.stream).send_vectored_with_flags(pieces, platform::SEND_FLAGS)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use nix::sys::signal::{SigSet, Signal};
    use nix::sys::signalfd::{SfdFlags, SignalFd};

    use super::*;

    /// A connected pair of sockets.
    fn pair() -> (Socket, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = Socket::connect(listener.local_addr().unwrap(), None).unwrap();
        let (other, _) = listener.accept().unwrap();
        other.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        assert!(socket.ready(PollFlags::POLLOUT, Duration::from_secs(60)).unwrap());
        (socket, other)
    }

    fn write_until_it_fails(mut socket: impl Write) -> io::ErrorKind {
        let pieces = [IoSlice::new(b"one"), IoSlice::new(b"two")];
        loop {
            match socket.write_vectored(&pieces) {
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {}
                Err(error) => return error.kind(),
                Ok(_) => std::thread::yield_now(),
            }
        }
    }

    /// A blocked signal stays pending on the writing thread, even though this process ignores it.
    #[test]
    fn writing_to_a_closed_connection_raises_no_signal() {
        let mut signal = SigSet::empty();
        signal.add(Signal::SIGPIPE);
        signal.thread_block().unwrap();
        let signals = SignalFd::with_flags(&signal, SfdFlags::SFD_NONBLOCK).unwrap();
        let (socket, other) = pair();
        drop(other);
        assert_eq!(write_until_it_fails(&socket), io::ErrorKind::BrokenPipe);
        assert!(signals.read_signal().unwrap().is_none());
        // The control: the standard library's vectored write raises it.
        assert_eq!(write_until_it_fails(&socket.stream), io::ErrorKind::BrokenPipe);
        assert!(signals.read_signal().unwrap().is_some());
    }

    #[test]
    fn who_made_a_connection_ends_it_though_a_child_has_a_copy() {
        let (socket, mut other) = pair();
        let copy = socket.stream.try_clone().unwrap();
        drop(socket);
        assert_eq!(other.read(&mut [0]).unwrap(), 0);
        drop(copy);
    }

    #[test]
    fn a_child_does_not_end_the_connection_of_its_parent() {
        let (parent, mut other) = pair();
        drop(Socket { stream: parent.stream.try_clone().unwrap(), process: 0 });
        (&parent).write_all(b"on").unwrap();
        let mut came = [0; 2];
        other.read_exact(&mut came).unwrap();
        assert_eq!(&came, b"on");
    }
}
