//! The simulation's stand-in for TLS and framing between applications and HSMs.

use casemate_protocol::messages::ServerHello;
use prost::Message as _;

/// A message to an HSM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asked<'a> {
    /// A new connection.
    Hello,
    /// A request on a connection.
    Request {
        /// The connection.
        connection: u64,
        /// The request's sequence number.
        sequence: u64,
        /// The request itself.
        message: &'a [u8],
    },
    /// A join request.
    Join(&'a [u8]),
}

impl<'a> Asked<'a> {
    /// Encodes it.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Hello => vec![0],
            Self::Request { connection, sequence, message } => {
                [&[1][..], &connection.to_be_bytes(), &sequence.to_be_bytes(), message].concat()
            }
            Self::Join(request) => [&[2][..], *request].concat(),
        }
    }

    /// Reads what [`Asked::encode`] wrote.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (kind, rest) = bytes.split_first()?;
        match kind {
            0 => Some(Self::Hello),
            1 => {
                let (connection, rest) = rest.split_first_chunk()?;
                let (sequence, message) = rest.split_first_chunk()?;
                let connection = u64::from_be_bytes(*connection);
                let sequence = u64::from_be_bytes(*sequence);
                Some(Self::Request { connection, sequence, message })
            }
            2 => Some(Self::Join(rest)),
            _ => None,
        }
    }
}

/// A connection's shared state.
pub struct Opened {
    /// Its unique number.
    pub number: u64,
    /// The TLS exporter value.
    pub exporter: [u8; 32],
    /// The HSM's hello.
    pub hello: ServerHello,
}

impl Opened {
    /// Encodes it.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let hello = self.hello.encode_to_vec();
        [&self.number.to_be_bytes()[..], &self.exporter, &hello].concat()
    }

    /// Reads what [`Opened::encode`] wrote.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (number, rest) = bytes.split_first_chunk()?;
        let (exporter, hello) = rest.split_first_chunk()?;
        let hello = ServerHello::decode(hello).ok()?;
        Some(Self { number: u64::from_be_bytes(*number), exporter: *exporter, hello })
    }
}
