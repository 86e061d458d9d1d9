//! Answers KMIP 1.0 to 2.1 requests from the keys of a Casemate cluster.
//!
//! The crate has no sockets, and all objects are in the cluster. A listener reads [`HEADER_BYTES`], asks
//! [`message_length`] for the rest, and passes the message to [`Server::handle`].
//!
//! Each module uses only those below it:
//!
//! ```text
//! objects        an operator's commands
//! batch          runs the items of a message
//! operations/    one function for each operation
//! fresh          the write that follows a first Get
//! keys/          key material in the HSM, and its formats
//! store/         objects, their records and the index, in the cluster
//! lifecycle      states, and what each permits
//! attributes/    which attributes exist, and who may change them
//! message        headers and batch items
//! version        the versions, and their fields
//! ttlv/          the encoding
//! ```
#![forbid(unsafe_code)]

mod attributes;
mod batch;
mod enumerations;
mod error;
mod fresh;
mod keys;
mod lifecycle;
pub mod limits;
mod message;
pub mod objects;
mod operations;
mod store;
mod ttlv;
mod version;

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use casemate_sdk::Client;

pub use batch::{Event, Reply};
pub use error::Error;
pub use ttlv::codec::HEADER_BYTES;

use error::{Failure, Reason};
use fresh::{FreshWrites, SharedClient};
use operations::{Context, Placeholder};
use store::Store;
use store::cluster::Hsms;
use ttlv::{Date, Structure};
use version::Version;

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

/// Serves the objects of one crypto user.
pub struct Server {
    client: SharedClient,
    fresh: FreshWrites,
}

impl Server {
    /// The caller keeps `client` logged in.
    pub fn new(client: impl AsRef<Client> + Send + Sync + 'static) -> Self {
        let client: SharedClient = Arc::new(client);
        Self { fresh: FreshWrites::new(Arc::clone(&client)), client }
    }

    /// Answers one message. Every failure is a KMIP response.
    #[must_use]
    pub fn handle(&self, request: &[u8]) -> Reply {
        batch::run(request, now(), |item, version, placeholder| {
            self.perform(item.operation, item.payload, version, placeholder)
        })
    }

    /// Removes what interrupted requests left in the cluster, and returns how many leftovers it
    /// found. Clients never see those. It may run at any time, on several gateways at once.
    ///
    /// # Errors
    /// If the cluster fails, or a record is unreadable.
    pub fn sweep(&self) -> Result<usize, Error> {
        Ok(self.store().sweep()?)
    }

    fn store(&self) -> Store<Hsms<'_>> {
        Store::new(Hsms::new((*self.client).as_ref()))
    }

    fn perform(
        &self,
        operation: u32,
        payload: &Structure,
        version: Version,
        placeholder: &mut Placeholder,
    ) -> error::Result<Structure> {
        let (client, store, fresh) = ((*self.client).as_ref(), &self.store(), &self.fresh);
        let mut context = Context { client, store, fresh, version, now: now(), placeholder };
        operations::perform(&mut context, operation, payload)
    }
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

/// Decodes one TTLV item and encodes it again, for the fuzz target.
#[doc(hidden)]
#[must_use]
pub fn reencode(bytes: &[u8]) -> Option<Vec<u8>> {
    ttlv::codec::decode(bytes).ok().map(|item| ttlv::codec::encode(&item).to_vec())
}

/// Reads one TTLV item as a list of attributes and as a registered object, for the fuzz target.
/// Returns how many of the attributes read back differently after KMIP 2 has encoded them.
#[doc(hidden)]
#[must_use]
pub fn read_payload(bytes: &[u8]) -> Option<usize> {
    use attributes::{Attribute, AttributeList, wire};
    let item = ttlv::codec::decode(bytes).ok()?;
    let payload: &Structure = item.read().ok()?;
    for kind in enumerations::ObjectType::ALL {
        drop(keys::import::Import::read(kind, payload));
    }
    drop(wire::read_names(payload));
    let mut list = AttributeList::from_client(Attribute::read_all(&payload.0).ok()?).ok()?;
    list.0.retain(|it| it.exists_in(Version::V2_1));
    let encoded = wire::with_attributes(Structure::new(), &list.0, Version::V2_1);
    let read = Attribute::read_all(&encoded.0).unwrap_or_default();
    let same = read.iter().zip(&list.0).filter(|(a, b)| (&a.name, &a.value) == (&b.name, &b.value));
    Some(list.0.len() - same.count())
}

fn now() -> Date {
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |it| it.as_secs());
    Date(i64::try_from(seconds).unwrap_or(i64::MAX))
}
