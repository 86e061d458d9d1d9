//! A simulated application. The real client core (`crates/clients/client/src/core/`) makes the routing and failover decisions;
//! this module carries them out on the simulated network, as `crates/clients/client/src/calls/mod.rs` does with threads and
//! sockets.

use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_client::core::{Call, CallWatermark, Failure, Kind, Next};
use casemate_protocol::messages::{Answer, Ask, ObjectReference, Request, ServerHello};
use casemate_protocol::{Error, Role};
use tokio::sync::mpsc;

use crate::connections::{Connections, Failed};
use crate::random::Random;
use crate::world::World;

/// A user's credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The name.
    pub name: String,
    /// The role.
    pub role: Role,
    /// The password.
    pub password: String,
}

/// Why a call has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// It was rejected, and had no effect.
    Refused(Error),
    /// Its outcome is unknown.
    Unknown,
}

/// An event from an HSM during a call: an attempt's result, or `None` for a successful health check.
type Event = (usize, Option<Result<Answer, Failed>>);

/// An application.
pub struct Application {
    connections: Arc<Connections>,
    /// The count of HSM arrivals at the last call, and the HSM that answered it.
    last: Option<(u32, usize)>,
}

const DEADLINE: Duration = Duration::from_secs(12);
/// How long a lagging HSM may take to catch up before another is tried.
const CATCH_UP_MS: u64 = 100;

impl Application {
    /// Starts an application on a host. With a user, it logs in before its first call.
    #[must_use]
    pub fn new(world: &World, host: u64, user: Option<User>, random: Random) -> Self {
        Self { connections: Arc::new(Connections::new(world, host, user, random)), last: None }
    }

    /// Logs in again by password like a new process, so that the next call sees every acknowledged write.
    pub fn log_in_again(&self) {
        self.connections.reset_login();
    }

    /// Retries a request, under one sequence number, until it is answered or times out.
    ///
    /// # Errors
    /// [`NoAnswer`].
    pub async fn call(&mut self, ask: Ask) -> Result<Answer, NoAnswer> {
        let connections = Arc::clone(&self.connections);
        let hsms = &connections.hsms;
        connections.find_hsms();
        if hsms.is_any_ready() {
            connections.start_due_checks();
        }
        let kind = if ask.changes_state() { Kind::Change } else { Kind::Read };
        let here = self.last.filter(|(arrivals, _)| *arrivals == hsms.arrivals());
        let (now, here) = (connections.now(), here.map(|(_, hsm)| hsm));
        let mut call = match (connections.of_another_thread(), &ask) {
            (None, Ask::Sign(_)) => Call::using_key(hsms, kind, now, now + DEADLINE),
            (other, _) => Call::new(hsms, kind, other.or(here), now + DEADLINE),
        };
        let sequence = connections.next_sequence();
        let mut watermark = CallWatermark::of(Some(&ask));
        let request = Request { ask: Some(ask), ..Request::default() };
        let (events, mut received) = mpsc::unbounded_channel();
        let mut cause = NoAnswer::Unknown;
        loop {
            match call.next(connections.now()) {
                Next::Ask(hsm) => {
                    let seen = connections.seen_for(hsm, &mut watermark);
                    let waits = !seen.is_empty() && hsms.are_several_ready();
                    let wait_ms = if waits { CATCH_UP_MS } else { 0 };
                    let repeated = call.is_repeated();
                    let request = Request { seen, wait_ms, repeated, ..request.clone() };
                    send(&connections, hsm, (sequence, request), &events);
                }
                Next::Look(hsm) => look(&connections, hsm, &events),
                Next::Wait(until) => match wait(&connections, until, &mut received).await {
                    // An HSM that is not connected yet may be the one that can answer.
                    None => connections.start_due_checks(),
                    Some((hsm, None)) => call.heard(hsm, connections.now()),
                    Some((hsm, Some(Ok(answer)))) => {
                        call.answered(hsm, connections.now());
                        self.last = Some((hsms.arrivals(), hsm));
                        return Ok(answer);
                    }
                    Some((hsm, Some(Err(failed)))) => {
                        let failure = match failed {
                            Failed::Lost => Failure::Broke,
                            Failed::Refused(error) => {
                                cause = NoAnswer::Refused(error);
                                watermark.refused(error)
                            }
                        };
                        call.failed(hsm, failure, connections.has_user(), connections.now());
                    }
                },
                Next::Connect(until) => connections.connect(until).await,
                Next::LogIn => connections.drop_all(),
                Next::GiveUp => return Err(cause),
                Next::TooLate => return Err(NoAnswer::Unknown),
            }
        }
    }

    /// Returns a ready HSM, if there is one.
    pub async fn any_hsm(&self) -> Option<usize> {
        self.connections.find_hsms();
        self.connections.connect(self.connections.now() + DEADLINE).await;
        self.connections.any_ready()
    }

    /// Sends a request once, to one HSM.
    ///
    /// # Errors
    /// [`NoAnswer`].
    pub async fn ask_only(&self, hsm: usize, ask: Ask) -> Result<Answer, NoAnswer> {
        let request = Request { ask: Some(ask), ..Request::default() };
        let answer = self.connections.ask(hsm, self.connections.next_sequence(), &request).await;
        answer.map_err(|failed| match failed {
            Failed::Lost => NoAnswer::Unknown,
            Failed::Refused(error) => NoAnswer::Refused(error),
        })
    }

    /// Deletes a key. Afterwards every HSM not reported as unconfirmed must reject it, even for existing logins.
    /// Returns one that does not.
    ///
    /// # Errors
    /// [`NoAnswer`].
    pub async fn destroy(&mut self, key: &ObjectReference) -> Result<Option<u64>, NoAnswer> {
        drop(self.connections.take_unconfirmed());
        self.call(Ask::DestroyObject(key.clone())).await?;
        let (named, process) = (self.connections.take_unconfirmed(), self.connections.instance());
        Ok(self.connections.world().who_uses(key, process, &named))
    }

    /// Returns the id that this process has chosen for itself.
    #[must_use]
    pub fn instance(&self) -> [u8; 16] {
        self.connections.instance()
    }

    /// Returns an HSM's hello.
    ///
    /// # Errors
    /// [`NoAnswer::Unknown`] if none is reachable.
    pub async fn hello(&self) -> Result<ServerHello, NoAnswer> {
        self.connections.find_hsms();
        self.connections.connect(self.connections.now() + DEADLINE).await;
        self.connections.hello().ok_or(NoAnswer::Unknown)
    }
}

/// Sends a request, and reports its result to the call.
fn send(
    connections: &Arc<Connections>,
    hsm: usize,
    (sequence, request): (u64, Request),
    events: &mpsc::UnboundedSender<Event>,
) {
    let (connections, events) = (Arc::clone(connections), events.clone());
    connections.world().clone().spawn(async move {
        let outcome = connections.ask(hsm, sequence, &request).await;
        // Another HSM may have answered already.
        let _delivered = events.send((hsm, Some(outcome))).is_ok();
    });
}

/// Sends a health check.
fn look(connections: &Arc<Connections>, hsm: usize, events: &mpsc::UnboundedSender<Event>) {
    let (connections, events) = (Arc::clone(connections), events.clone());
    connections.world().clone().spawn(async move {
        if connections.look(hsm).await.is_ok() {
            let _delivered = events.send((hsm, None)).is_ok();
        }
    });
}

async fn wait(
    connections: &Connections,
    until: Instant,
    received: &mut mpsc::UnboundedReceiver<Event>,
) -> Option<Event> {
    let late = connections.sleep_until(until);
    tokio::select! {
        biased;
        events = received.recv() => events,
        () = late => None,
    }
}
