//! Answers KMIP 1.0 to 1.4 requests from the keys of a Casemate cluster.
//!
//! The crate has no sockets and keeps no state. A server reads [`HEADER_BYTES`], asks
//! [`message_length`] for the rest, and passes the message to [`handle`].
//!
//! Each module uses only those below it:
//!
//! ```text
//! batch          runs the items of a message
//! operations/    one function for each operation
//! keys/          key material in the HSM, and its formats
//! store/         objects, their records and the index, in the cluster
//! lifecycle      states, and what each permits
//! attributes/    which attributes exist, and who may change them
//! message        headers and batch items
//! ttlv/          the encoding
//! ```
#![forbid(unsafe_code)]

mod attributes;
mod batch;
mod enumerations;
mod error;
mod keys;
mod lifecycle;
pub mod limits;
mod message;
mod operations;
mod store;
mod ttlv;

use std::time::{SystemTime, UNIX_EPOCH};

use casemate_sdk::Client;

pub use batch::{Event, Reply};
pub use error::SweepError;
pub use ttlv::codec::HEADER_BYTES;

use error::{Failure, Reason};
use operations::Context;
use store::Store;
use store::cluster::Hsms;
use ttlv::Date;

/// The port that IANA assigns to KMIP.
pub const PORT: u16 = 5696;

/// Why a request is answered without the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// No crypto user is mapped to the client's certificate.
    UnknownCertificate,
    /// The client's crypto user could not log in.
    Unavailable,
}

/// Returns the length of a request, header included.
///
/// # Errors
/// The reply to send before closing the connection, if this is no request or it is too long.
pub fn message_length(header: &[u8; HEADER_BYTES]) -> Result<usize, Reply> {
    message::length(header).map_err(|failure| batch::reject(header, &failure, now()))
}

/// Answers one message as the crypto user of `client`. Every failure is a KMIP response.
#[must_use]
pub fn handle(client: &Client, request: &[u8]) -> Reply {
    let store = Store::new(Hsms::new(client));
    batch::run(request, now(), |item, version, placeholder| {
        operations::perform(
            &mut Context { client, store: &store, version, now: now(), placeholder },
            item,
        )
    })
}

/// Fails one message, in its own version.
#[must_use]
pub fn refuse(request: &[u8], why: Rejection) -> Reply {
    let failure = match why {
        Rejection::UnknownCertificate => Failure::new(
            Reason::AuthenticationNotSuccessful,
            "the gateway maps this client certificate to no crypto user",
        ),
        Rejection::Unavailable => Failure::new(
            Reason::GeneralFailure,
            "the gateway is not logged in to the cluster: see its log",
        ),
    };
    batch::run(request, now(), |_, _, _| Err(failure.clone()))
}

/// Removes what interrupted requests of this crypto user left in the cluster, and returns how many
/// leftovers it found. Clients never see those. It may run at any time, on several gateways at once.
///
/// # Errors
/// If the cluster fails, or a record is unreadable.
pub fn sweep(client: &Client) -> Result<usize, SweepError> {
    Store::new(Hsms::new(client)).sweep().map_err(SweepError)
}

/// Decodes one TTLV item and encodes it again, for the fuzz target.
#[doc(hidden)]
#[must_use]
pub fn reencode(bytes: &[u8]) -> Option<Vec<u8>> {
    ttlv::codec::decode(bytes).ok().map(|item| ttlv::codec::encode(&item).to_vec())
}

fn now() -> Date {
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |it| it.as_secs());
    Date(i64::try_from(seconds).unwrap_or(i64::MAX))
}
