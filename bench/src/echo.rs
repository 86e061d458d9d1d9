//! A TLS echo on loopback: the limit for an operation that sends a message to another process and
//! gets one of the same size back. It has Casemate's TLS library and cipher suite, and a connection
//! and a server thread for each thread of the load.

use std::io::{self, BufReader, IoSlice, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
};

use crate::error::Error;
use crate::load::{Lane, Target};
use crate::operation::{MESSAGE, Operation};

const TIMEOUT: Duration = Duration::from_secs(30);
const WHAT: &str = "the TLS echo";

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// Reads a whole record with one system call, where rustls alone would read 4 KiB at a time.
struct Socket(BufReader<TcpStream>);

impl Socket {
    fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Self(BufReader::with_capacity(2 * MESSAGE, stream)))
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.get_mut().write(bytes)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.get_mut().write_vectored(parts)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Both sides' settings, with a certificate of their own.
pub(crate) struct Echo {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl Echo {
    pub(crate) fn new() -> Result<Self, Error> {
        Self::generate().map_err(io::Error::other).map_err(Error::io(WHAT))
    }

    fn generate() -> Result<Self, AnyError> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
        let key = PrivatePkcs8KeyDer::from(identity.signing_key.serialize_der());
        let mut roots = RootCertStore::empty();
        roots.add(identity.cert.der().clone())?;
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![identity.cert.der().clone()], key.into())?;
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self { server: Arc::new(server), client: Arc::new(client) })
    }

    /// The server's thread ends when the connection is dropped.
    fn connect(&self) -> Result<Connection, AnyError> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let socket = Socket::new(TcpStream::connect(listener.local_addr()?)?)?;
        let server = ServerConnection::new(Arc::clone(&self.server))?;
        let mut server = StreamOwned::new(server, Socket::new(listener.accept()?.0)?);
        std::thread::Builder::new().name("echo".into()).spawn(move || -> io::Result<()> {
            let mut message = vec![0; MESSAGE];
            loop {
                server.read_exact(&mut message)?;
                server.write_all(&message)?;
            }
        })?;
        let client = ClientConnection::new(Arc::clone(&self.client), "localhost".try_into()?)?;
        Ok(Connection { stream: StreamOwned::new(client, socket), message: vec![0; MESSAGE] })
    }
}

impl Target for Echo {
    fn prepare(&mut self, _operation: Operation) -> Result<(), Error> {
        Ok(())
    }

    fn lane(&self, _operation: Operation, _thread: usize) -> Result<Box<dyn Lane + '_>, Error> {
        Ok(Box::new(self.connect().map_err(io::Error::other).map_err(Error::io(WHAT))?))
    }
}

struct Connection {
    stream: StreamOwned<ClientConnection, Socket>,
    message: Vec<u8>,
}

impl Lane for Connection {
    fn step(&mut self) -> Result<(), Error> {
        let Self { stream, message } = self;
        let echoed = stream.write_all(message).and_then(|()| stream.read_exact(message));
        echoed.map_err(|cause| Error::Io { what: WHAT.into(), cause })
    }
}
