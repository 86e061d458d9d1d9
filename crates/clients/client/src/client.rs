//! The client's state and public calls. [`crate::calls`] executes them.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use casemate_crypto::{Wiped, random};
use casemate_protocol::identity::{ClusterId, HsmId};
use casemate_protocol::messages::{Activate, Answer, Ask, Empty, Lifecycle, Reply, Request};
use casemate_protocol::{Error, statements};
use prost::Message as _;

use crate::config::Config;
use crate::core::{ClientWatermark, HSMS_MAX, Hsms, MembershipViews, ReplyVisibility, WriteWindow};
use crate::destruction::Destroyed;
use crate::endpoint::Endpoint;
use crate::error::{AttemptError, ClientError};
use crate::link::Link;
use crate::scopes::Scopes;
use crate::session::LogInState;
use crate::socket::{AddressMap, SocketFactory};
use crate::task::WARM_UP;
use crate::unconfirmed::Unconfirmed;
use crate::waiter::notice_fork;

/// What an HSM reports about its cluster without a login.
#[derive(Clone, Debug)]
pub struct ClusterInfo {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// Whether the cluster is initialized and active.
    pub lifecycle: Lifecycle,
}

/// The client of one cluster. Calls may come from any number of threads.
pub struct Client {
    pub(crate) config: Config,
    pub(crate) sockets: AssertUnwindSafe<Option<SocketFactory>>,
    pub(crate) address_map: AssertUnwindSafe<Option<AddressMap>>,
    /// Identifies this client in thread-local state.
    pub(crate) number: u64,
    /// The random first part of this client's request ids.
    pub(crate) instance: [u8; 16],
    sequence: AtomicU64,
    pub(crate) log_in: LogInState,
    /// Indexed like `endpoints`.
    pub(crate) hsms: Hsms,
    pub(crate) endpoints: Box<[Endpoint]>,
    pub(crate) named: Mutex<MembershipViews>,
    pub(crate) changes: Mutex<WriteWindow>,
    pub(crate) seen: ClientWatermark,
    pub(crate) scopes: Scopes,
    pub(crate) destroyed: Destroyed,
    /// The cluster that this client reached first, if its configuration accepts any.
    first_cluster: OnceLock<Vec<u8>>,
    unconfirmed: Unconfirmed,
    down: AtomicBool,
}

fn client_number() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

impl Client {
    /// Creates a client, which connects on first use.
    #[must_use]
    pub fn new(config: Config) -> Self {
        notice_fork();
        let mut instance = [0; 16];
        random::fill(&mut instance);
        let [a, b, c, d, ..] = instance;
        let (now, spread) = (Instant::now(), u32::from_be_bytes([a, b, c, d]));
        let hsms = Hsms::new(if config.every_hsm { spread } else { 0 }, now);
        let is_loopback = |address: &String| {
            address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
        };
        if config.addresses.iter().all(is_loopback) {
            hsms.share_cores();
        }
        let endpoints: Box<[Endpoint]> = (0..HSMS_MAX).map(|_| Endpoint::default()).collect();
        let first = if config.every_hsm { config.random_start() } else { 0 };
        for (hsm, (endpoint, address)) in endpoints.iter().zip(&config.addresses).enumerate() {
            endpoint.take(address, true);
            hsms.schedule_health_check(hsm, if hsm == first { now } else { now + WARM_UP });
        }
        Self {
            config,
            sockets: AssertUnwindSafe(None),
            address_map: AssertUnwindSafe(None),
            number: client_number(),
            instance,
            sequence: AtomicU64::new(1),
            log_in: LogInState::default(),
            hsms,
            endpoints,
            named: Mutex::default(),
            changes: Mutex::default(),
            seen: ClientWatermark::default(),
            scopes: Scopes::default(),
            destroyed: Destroyed::default(),
            first_cluster: OnceLock::new(),
            unconfirmed: Unconfirmed::default(),
            down: AtomicBool::new(false),
        }
    }

    /// Takes every socket from `factory`, also those for HSMs that it discovers.
    #[must_use]
    pub fn with_sockets(mut self, factory: SocketFactory) -> Self {
        *self.sockets = Some(factory);
        self
    }

    /// Translates every address before it is dialed, also those that it discovers.
    #[must_use]
    pub fn with_address_map(mut self, map: AddressMap) -> Self {
        *self.address_map = Some(map);
        self
    }

    /// Returns the configuration.
    #[must_use]
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// Sends a request and waits for its answer, within the configured deadline.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn call(&self, ask: Ask) -> Result<Answer, ClientError> {
        self.call_within(ask, self.config.deadline)
    }

    /// Like [`Self::call`], with another deadline. The request keeps its id through all attempts, so it takes effect
    /// once.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn call_within(&self, ask: Ask, deadline: Duration) -> Result<Answer, ClientError> {
        self.ask(ask, deadline).map(|answered| answered.answer)
    }

    /// Refuses an HSM of a second cluster under the same CA, which would split the keys over both.
    pub(crate) fn require_same_cluster(&self, link: &Link) -> Result<(), AttemptError> {
        let cluster = &link.hello().cluster;
        let accepts_any =
            self.config.trust.as_ref().is_some_and(|trust| trust.cluster_id().is_none());
        if accepts_any && self.first_cluster.get_or_init(|| cluster.clone()) != cluster {
            let cause = "`cluster.addresses` names HSMs of different clusters".to_owned();
            return Err(AttemptError::Untrusted { address: link.address().to_owned(), cause });
        }
        Ok(())
    }

    pub(crate) fn next_sequence(&self) -> u64 {
        self.sequence.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the HSMs that may have missed a revocation (of a key, user, password or login) since the last call of
    /// this method. They are out of contact, and may still accept what was revoked.
    pub fn take_unconfirmed(&self) -> Vec<HsmId> {
        self.unconfirmed.take()
    }

    /// Decodes a reply, and records its index token.
    pub(crate) fn read(
        &self,
        link: &Link,
        reply: Wiped,
        visibility: ReplyVisibility,
    ) -> Result<Answer, AttemptError> {
        let reply = Reply::decode(wiped(reply));
        let reply = reply.map_err(|_error: prost::DecodeError| invalid_reply(link))?;
        self.unconfirmed.note(&reply.unconfirmed, visibility);
        if let Some(needed) = &reply.needed_token {
            self.scopes.note_needed(needed);
        }
        let answer = self
            .seen
            .read(reply, &link.watermark, visibility)
            .ok_or_else(|| invalid_reply(link))?;
        answer.map_err(|error| {
            if error == Error::ShuttingDown {
                link.drain();
            }
            AttemptError::Refused(error)
        })
    }

    /// Logs an outage once, however many calls fail during it.
    pub(crate) fn report_outage(&self, what: &str, cause: &dyn std::fmt::Display) {
        if !self.down.swap(true, Ordering::Relaxed) {
            tracing::warn!(%cause, "{what}");
        }
    }

    /// Logs the end of an outage.
    pub(crate) fn report_recovery(&self) {
        // Every call comes here, and a store would bounce the cache line between threads.
        if self.down.load(Ordering::Relaxed) && self.down.swap(false, Ordering::Relaxed) {
            tracing::info!("the cluster is reachable again");
        }
    }

    /// Closes all connections. New ones are opened on demand.
    pub(crate) fn drop_links(&self) {
        self.drop_links_opened_by(Instant::now());
    }

    /// Closes the connections that were opened at `time` or earlier.
    pub(crate) fn drop_links_opened_by(&self, time: Instant) {
        let now = Instant::now();
        for (hsm, endpoint) in self.endpoints.iter().enumerate() {
            endpoint.drop_links_opened_by(time);
            self.hsms.suspend(hsm, now);
        }
    }

    /// Returns the cluster's id and lifecycle state.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn cluster(&self) -> Result<ClusterInfo, ClientError> {
        let link = self.ask(Ask::Ping(Empty {}), self.config.deadline)?.link;
        let hello = link.hello();
        let cluster = hello.cluster.as_slice().try_into().map(ClusterId::from_bytes);
        let cluster =
            cluster.map_err(|_error: std::array::TryFromSliceError| ClientError::Unexpected)?;
        let lifecycle = Lifecycle::from_number(hello.lifecycle).ok_or(ClientError::Unexpected)?;
        Ok(ClusterInfo { cluster, lifecycle })
    }

    /// Activates the cluster. `sign` signs the activation statement with the key of `certificate` (PEM), which chains
    /// to the trust anchor.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn activate(
        &self,
        password: &str,
        sign: impl Fn(&[u8]) -> Vec<u8>,
        certificate: &str,
    ) -> Result<(), ClientError> {
        let deadline = Instant::now() + self.config.deadline;
        let link = self.ask(Ask::Ping(Empty {}), self.config.deadline)?.link;
        let hello = link.hello();
        let cluster = hello.cluster.as_slice().try_into().map(ClusterId::from_bytes);
        let nonce: Result<[u8; 32], _> = hello.nonce.as_slice().try_into();
        let (Ok(cluster), Ok(nonce)) = (cluster, nonce) else {
            return Err(ClientError::Unexpected);
        };
        // The signature is bound to this connection, so the request cannot fail over.
        let signature = sign(&statements::activation(cluster, link.exporter(), &nonce));
        let ask = Activate {
            password: password.to_owned(),
            signature,
            certificate: certificate.to_owned(),
        };
        let mut request = Request { ask: Some(Ask::Activate(ask)), ..Request::default() };
        let failed = |error| final_error(error, self.config.deadline);
        let reply = link.round_trip(self.next_sequence(), &request, deadline);
        wipe_password(&mut request);
        self.read(&link, reply.map_err(failed)?, ReplyVisibility::State).map(drop).map_err(failed)
    }
}

/// Wipes the secrets of a request that was sent.
pub(crate) fn wipe_password(request: &mut Request) {
    while let Some(secret) = request.ask.as_mut().and_then(Ask::take_secret) {
        drop(Wiped::from(secret));
    }
}

/// Converts a final failure. `within` was the call's deadline.
pub(crate) fn final_error(error: AttemptError, within: Duration) -> ClientError {
    match error {
        AttemptError::Refused(refused) => ClientError::Refused(refused),
        AttemptError::Untrusted { address, cause } => ClientError::Untrusted { address, cause },
        AttemptError::AllRefuse { cause } => ClientError::NotRunning { cause },
        AttemptError::Unreachable { .. }
        | AttemptError::Refuses { .. }
        | AttemptError::Late { .. }
        | AttemptError::InvalidReply { .. }
        | AttemptError::WriteWindowFull => {
            let deadline_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
            ClientError::DeadlineExceeded { deadline_ms, cause: error.to_string() }
        }
    }
}

/// Wraps a message that may hold secrets. Its decoded parts share the buffer, which is wiped when the last one is
/// dropped.
pub fn wiped(bytes: impl Into<Wiped>) -> Bytes {
    struct Shared(Wiped);
    impl AsRef<[u8]> for Shared {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Shared(bytes.into()))
}

/// Closes a connection that carried an invalid reply, so that the call fails over.
pub(crate) fn invalid_reply(link: &Link) -> AttemptError {
    link.close();
    AttemptError::InvalidReply { address: link.address().to_owned() }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.drop_links();
    }
}
