//! An application. The client's core that ships (`crates/client/src/core/`) decides whom to ask, when to doubt an HSM and when to come back to
//! it; this does what it says on the simulated network, as `crates/client/src/calls/mod.rs` does by threads and sockets.

use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_client::core::{Call, CallWatermark, Failure, Kind, Next};
use casemate_protocol::messages::{Answer, Ask, ObjectReference, Request, ServerHello};
use casemate_protocol::{Error, Role};
use tokio::sync::mpsc;

use crate::connections::{Connections, Failed};
use crate::random::Random;
use crate::world::World;

/// Who logs in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The name.
    pub name: String,
    /// The role.
    pub role: Role,
    /// The password.
    pub password: String,
}

/// Why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// It was refused, and took no effect.
    Refused(Error),
    /// Nobody knows what became of it.
    Unknown,
}

/// What comes from an HSM while a call waits: the end of an attempt, or else a word that it is there.
type Came = (usize, Option<Result<Answer, Failed>>);

/// An application.
pub struct Application {
    connections: Arc<Connections>,
    /// Where it was last, after how many arrivals of HSMs.
    last: Option<(u32, usize)>,
}

/// How long a call may take.
const DEADLINE: Duration = Duration::from_secs(12);
/// Milliseconds that an HSM may need to catch up with what the application has seen, if there are others.
const CATCH_UP_MS: u64 = 100;

impl Application {
    /// Starts one on a host; it logs in before it first asks, if it is to.
    #[must_use]
    pub fn new(world: &World, host: u64, user: Option<User>, random: Random) -> Self {
        Self { connections: Arc::new(Connections::new(world, host, user, random)), last: None }
    }

    /// From now on it has seen what was there when it asks next, whoever made it: it logs in anew by its password, as another process
    /// would that starts now.
    pub fn look_again(&self) {
        self.connections.log_in_anew();
    }

    /// Asks until there is an answer, or it takes too long. The request keeps its number through all attempts.
    ///
    /// # Errors
    /// [`NoAnswer`].
    pub async fn call(&mut self, ask: Ask) -> Result<Answer, NoAnswer> {
        let connections = Arc::clone(&self.connections);
        let hsms = &connections.hsms;
        connections.find_hsms();
        if hsms.is_any_ready() {
            connections.see_to_due();
        }
        let kind = if ask.changes_state() { Kind::Change } else { Kind::Read };
        let here = self.last.filter(|(arrivals, _)| *arrivals == hsms.arrivals());
        let here = connections.of_another_thread().or_else(|| here.map(|(_, hsm)| hsm));
        let deadline = connections.now() + DEADLINE;
        let mut call = Call::new(hsms, kind, here, deadline);
        let sequence = connections.next_sequence();
        let mut sight = CallWatermark::of(Some(&ask));
        let request = Request { ask: Some(ask), ..Request::default() };
        let (came, mut coming) = mpsc::unbounded_channel();
        let mut cause = NoAnswer::Unknown;
        loop {
            match call.next(connections.now()) {
                Next::Ask(hsm) => {
                    let seen = connections.seen_for(hsm, &mut sight);
                    let waits = !seen.is_empty() && hsms.are_several_ready();
                    let wait_ms = if waits { CATCH_UP_MS } else { 0 };
                    let repeated = call.is_repeated();
                    let request = Request { seen, wait_ms, repeated, ..request.clone() };
                    send(&connections, hsm, (sequence, request), &came);
                }
                Next::Look(hsm) => look(&connections, hsm, &came),
                Next::Wait(until) => match wait(&connections, until, &mut coming).await {
                    // One that was not connected to may be the one that helps.
                    None => connections.see_to_due(),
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
                                sight.refused(error)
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

    /// Returns an HSM that can be asked, if there is one.
    pub async fn any_hsm(&self) -> Option<usize> {
        self.connections.find_hsms();
        self.connections.connect(self.connections.now() + DEADLINE).await;
        self.connections.any_ready()
    }

    /// Asks this HSM and no other, once.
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

    /// Deletes a key. From the answer on every HSM that it does not name must refuse the key, also to who logged in there before: returns one
    /// that does not, if there is any.
    ///
    /// # Errors
    /// [`NoAnswer`].
    pub async fn destroy(&mut self, key: &ObjectReference) -> Result<Option<u64>, NoAnswer> {
        drop(self.connections.take_unconfirmed());
        self.call(Ask::DestroyObject(key.clone())).await?;
        let (named, process) = (self.connections.take_unconfirmed(), self.connections.instance());
        Ok(self.connections.world().who_uses(key, process, &named))
    }

    /// Returns what an HSM says of itself.
    ///
    /// # Errors
    /// [`NoAnswer::Unknown`] if there is none.
    pub async fn hello(&self) -> Result<ServerHello, NoAnswer> {
        self.connections.find_hsms();
        self.connections.connect(self.connections.now() + DEADLINE).await;
        self.connections.hello().ok_or(NoAnswer::Unknown)
    }
}

/// Sends a request to an HSM: the call hears what becomes of it.
fn send(
    connections: &Arc<Connections>,
    hsm: usize,
    (sequence, request): (u64, Request),
    came: &mpsc::UnboundedSender<Came>,
) {
    let (connections, came) = (Arc::clone(connections), came.clone());
    connections.world().clone().spawn(async move {
        let outcome = connections.ask(hsm, sequence, &request).await;
        // The call may have its answer from another.
        let _heard = came.send((hsm, Some(outcome))).is_ok();
    });
}

/// Asks an HSM whether it is there.
fn look(connections: &Arc<Connections>, hsm: usize, came: &mpsc::UnboundedSender<Came>) {
    let (connections, came) = (Arc::clone(connections), came.clone());
    connections.world().clone().spawn(async move {
        if connections.look(hsm).await.is_ok() {
            let _heard = came.send((hsm, None)).is_ok();
        }
    });
}

async fn wait(
    connections: &Connections,
    until: Instant,
    coming: &mut mpsc::UnboundedReceiver<Came>,
) -> Option<Came> {
    let late = connections.sleep_until(until);
    tokio::select! {
        biased;
        came = coming.recv() => came,
        () = late => None,
    }
}
