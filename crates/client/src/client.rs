//! The client of one cluster: what it has, and what it can be asked. How a call goes is in [`crate::calls`].

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use casemate_crypto::{Wiped, random};
use casemate_protocol::identity::{ClusterId, HsmId};
use casemate_protocol::messages::{Activate, Answer, Ask, Empty, Lifecycle, Reply, Request};
use casemate_protocol::{Error, statements};
use prost::Message as _;

use crate::calls::approvals::Scopes;
use crate::calls::client_number;
use crate::config::Config;
use crate::core::{Changes, HSMS_MAX, Hsms, Named, Seen, Shows};
use crate::endpoint::Endpoint;
use crate::error::{AttemptError, ClientError};
use crate::link::Link;
use crate::login::LogInState;
use crate::maintenance::WARM_UP;
use crate::socket::SocketFactory;
use crate::unconfirmed::Unconfirmed;
use crate::waiter::notice_fork;

/// What an HSM says of its cluster before anybody logs in.
#[derive(Clone, Debug)]
pub struct ClusterInfo {
    /// The cluster.
    pub cluster: ClusterId,
    /// Where it stands in its life.
    pub lifecycle: Lifecycle,
}

/// The client of one cluster. Calls may come from any number of threads.
pub struct Client {
    pub(crate) config: Config,
    pub(crate) sockets: AssertUnwindSafe<Option<SocketFactory>>,
    /// By which threads know it.
    pub(crate) number: u64,
    /// Who this process is, for request ids.
    pub(crate) instance: [u8; 16],
    sequence: AtomicU64,
    pub(crate) log_in: LogInState,
    /// What is known of each HSM, by its place among the endpoints.
    pub(crate) hsms: Hsms,
    pub(crate) endpoints: Box<[Endpoint]>,
    pub(crate) named: Mutex<Named>,
    pub(crate) changes: Mutex<Changes>,
    pub(crate) seen: Seen,
    pub(crate) scopes: Scopes,
    /// The cluster that this client reached first, if its configuration accepts any.
    first_cluster: OnceLock<Vec<u8>>,
    unconfirmed: Unconfirmed,
    down: AtomicBool,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic of another thread of the application leaves data that the next one finds broken, if it is.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Client {
    /// Makes a client; it connects when it is first needed.
    #[must_use]
    pub fn new(config: Config) -> Self {
        notice_fork();
        let mut instance = [0; 16];
        random::fill(&mut instance);
        let [a, b, c, d, ..] = instance;
        let (now, spread) = (Instant::now(), u32::from_be_bytes([a, b, c, d]));
        let hsms = Hsms::new(if config.every_hsm { spread } else { 0 }, now);
        let here = |address: &String| {
            address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
        };
        if config.addresses.iter().all(here) {
            hsms.share_cores();
        }
        let endpoints: Box<[Endpoint]> = (0..HSMS_MAX).map(|_| Endpoint::default()).collect();
        for (hsm, (endpoint, address)) in endpoints.iter().zip(&config.addresses).enumerate() {
            endpoint.take(address, true);
            hsms.see_to(hsm, if hsm == 0 { now } else { now + WARM_UP });
        }
        Self {
            config,
            sockets: AssertUnwindSafe(None),
            number: client_number(),
            instance,
            sequence: AtomicU64::new(1),
            log_in: LogInState::default(),
            hsms,
            endpoints,
            named: Mutex::default(),
            changes: Mutex::default(),
            seen: Seen::default(),
            scopes: Scopes::default(),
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

    /// Returns the configuration.
    #[must_use]
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// Asks, within the configured deadline.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn call(&self, ask: Ask) -> Result<Answer, ClientError> {
        self.call_within(ask, self.config.deadline)
    }

    /// Asks, within a deadline. The request keeps its id through all attempts, so it takes effect once.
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

    /// Returns the HSMs that may not know yet of what was taken away (a key, a user, a password, a log-in) since this was asked last: they
    /// are out of contact, and may still accept it.
    pub fn take_unconfirmed(&self) -> Vec<HsmId> {
        self.unconfirmed.take()
    }

    /// Reads a reply, and notes what it shows of the cluster's log.
    pub(crate) fn read(
        &self,
        link: &Link,
        reply: Wiped,
        shows: Shows,
    ) -> Result<Answer, AttemptError> {
        let reply = Reply::decode(wiped(reply));
        let reply = reply.map_err(|_error: prost::DecodeError| invalid_reply(link))?;
        self.unconfirmed.note(&reply.unconfirmed, shows);
        if let Some(needed) = &reply.needed_token {
            self.scopes.note_needed(needed);
        }
        let answer = self.seen.read(reply, &link.told, shows).ok_or_else(|| invalid_reply(link))?;
        answer.map_err(|error| {
            if error == Error::ShuttingDown {
                link.leave();
            }
            AttemptError::Refused(error)
        })
    }

    /// Says that no HSM answers: one line for each outage, however many calls fail in it.
    pub(crate) fn report_outage(&self, what: &str, cause: &dyn std::fmt::Display) {
        if !self.down.swap(true, Ordering::Relaxed) {
            tracing::warn!(%cause, "{what}");
        }
    }

    /// Ends an outage, if there was one.
    pub(crate) fn report_recovery(&self) {
        // A look first: every call comes here, and a write would take the line from the other threads.
        if self.down.load(Ordering::Relaxed) && self.down.swap(false, Ordering::Relaxed) {
            tracing::info!("the cluster is reachable again");
        }
    }

    /// Ends all connections: new ones are made when they are needed.
    pub(crate) fn drop_links(&self) {
        let now = Instant::now();
        for (hsm, endpoint) in self.endpoints.iter().enumerate() {
            endpoint.drop_links();
            self.hsms.set_aside(hsm, now);
        }
    }

    /// Returns what an HSM says of its cluster.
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

    /// Activates the cluster: `sign` signs the statement by a key under the trust anchor, whose certificate (PEM) goes with it.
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
        // The signature is bound to this connection, so this request is not repeated on another.
        let signature = sign(&statements::activation(cluster, link.exporter(), &nonce));
        let ask = Activate {
            password: password.to_owned(),
            signature,
            certificate: certificate.to_owned(),
        };
        let mut request = Request { ask: Some(Ask::Activate(ask)), ..Request::default() };
        let failed = |error| final_error(error, self.config.deadline);
        let message = Wiped::from(request.encode_to_vec());
        wipe_password(&mut request);
        let reply = link.round_trip(self.next_sequence(), &message, deadline).map_err(failed)?;
        self.read(&link, reply, Shows::State).map(drop).map_err(failed)
    }
}

/// Wipes the secrets of a request that was sent.
pub(crate) fn wipe_password(request: &mut Request) {
    while let Some(secret) = request.ask.as_mut().and_then(Ask::take_secret) {
        drop(Wiped::from(secret));
    }
}

/// Returns the error of a call that had so much time.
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

/// Makes bytes of a message that may be secrets. All parts of the message share them, and they are wiped with the last of it.
pub fn wiped(bytes: impl Into<Wiped>) -> Bytes {
    struct Shared(Wiped);
    impl AsRef<[u8]> for Shared {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Shared(bytes.into()))
}

/// What an HSM says on this connection is worth nothing: another one may know better.
pub(crate) fn invalid_reply(link: &Link) -> AttemptError {
    link.break_off();
    AttemptError::InvalidReply { address: link.address().to_owned() }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.drop_links();
    }
}
