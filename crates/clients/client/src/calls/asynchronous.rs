//! Drives the core from Tokio tasks, over the blocking client's connections and login.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use casemate_protocol::messages::{Answer, Ask, Request};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;

use super::{Answered, AttemptOutcome, Calling, End, Reply};
use crate::client::{Client, wipe_password};
use crate::core::{Kind, Next};
use crate::error::ClientError;
use crate::maintenance::BACKGROUND_BUDGET;

/// How often a call that backs off advances connection maintenance.
const BACKOFF_STEP: Duration = Duration::from_millis(20);

/// Makes a [`Client`]'s calls from tasks. A read holds no thread, also during a failover or an
/// outage. Writes and connection set-up run on Tokio's blocking pool.
pub struct AsyncDriver {
    owner: Arc<dyn AsRef<Client> + Send + Sync>,
    /// Limits connection set-up to one thread, however many calls wait for it.
    maintenance: Arc<Mutex<()>>,
}

/// Wipes the request's secrets even if the call is cancelled.
struct WipedRequest(Request);

impl Drop for WipedRequest {
    fn drop(&mut self) {
        wipe_password(&mut self.0);
    }
}

impl AsyncDriver {
    /// Drives the client that `owner` holds.
    #[must_use]
    pub fn new(owner: Arc<dyn AsRef<Client> + Send + Sync>) -> Self {
        Self { owner, maintenance: Arc::default() }
    }

    /// Like [`Client::call`]. Dropping the future abandons the reply.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn call(&self, ask: Ask) -> Result<Answer, ClientError> {
        if ask.changes_state() {
            let owner = Arc::clone(&self.owner);
            let write = spawn_blocking(move || (*owner).as_ref().call(ask));
            return write.await.unwrap_or(Err(ClientError::Unexpected));
        }
        let (client, now) = (self.client(), Instant::now());
        if client.hsms.is_any_ready() {
            self.maintain(now);
        }
        let mut request = WipedRequest(Request { ask: Some(ask), ..Request::default() });
        let (sequence, within) = (client.next_sequence(), client.config.deadline);
        let mut calling = Calling::new(client, &mut request.0, Kind::Read, sequence, now + within);
        let outcome = self.run(&mut calling, now).await;
        drop(calling);
        client.conclude(&request.0, outcome, within).map(|answered| answered.answer)
    }

    fn client(&self) -> &Client {
        (*self.owner).as_ref()
    }

    async fn run(&self, calling: &mut Calling<'_>, mut now: Instant) -> Result<Answered, End> {
        loop {
            let outcome = match calling.call.next(now) {
                Next::Ask(hsm) => calling.send(hsm, now, super::Link::ask_from_task),
                Next::Wait(until) => self.wait(calling, until).await,
                Next::Look(hsm) => {
                    calling.health_check(hsm);
                    None
                }
                Next::Connect(until) => {
                    Box::pin(self.connect(until)).await?;
                    None
                }
                Next::LogIn => {
                    calling.drop_expired_links();
                    None
                }
                Next::GiveUp => return Err(calling.give_up()),
                Next::TooLate => return Err(End::TooLate(calling.timeout_cause())),
            };
            now = Instant::now();
            if let Some(answered) = calling.settle(outcome, now) {
                return Ok(answered);
            }
        }
    }

    async fn wait(&self, calling: &mut Calling<'_>, mut until: Instant) -> AttemptOutcome {
        if calling.attempts.iter().all(Option::is_none) {
            until = until.min(Instant::now() + BACKOFF_STEP);
        }
        let first_reply = poll_fn(|context| -> Poll<Reply> {
            for attempt in calling.attempts.iter_mut().flatten() {
                if let Some(reply) = attempt.pending.poll(context.waker()) {
                    return Poll::Ready((attempt.hsm, Arc::clone(attempt.pending.link()), reply));
                }
            }
            Poll::Pending
        });
        let Ok(reply) = timeout_at(until.into(), first_reply).await else {
            calling.read_health_checks();
            self.maintain(Instant::now());
            return None;
        };
        Some(calling.decode(reply))
    }

    /// Starts a maintenance step that is due, and does not wait for it.
    fn maintain(&self, now: Instant) {
        let Ok(turn) = Arc::clone(&self.maintenance).try_lock_owned() else { return };
        let Some(hsm) = self.client().due_for_maintenance(now) else { return };
        let owner = Arc::clone(&self.owner);
        spawn_blocking(move || {
            let _turn = turn;
            (*owner).as_ref().maintain(hsm, BACKGROUND_BUDGET);
        });
    }

    async fn connect(&self, until: Instant) -> Result<(), End> {
        let turn = timeout_at(until.into(), Arc::clone(&self.maintenance).lock_owned()).await;
        let (Ok(turn), false) = (turn, self.client().hsms.is_any_ready()) else { return Ok(()) };
        let owner = Arc::clone(&self.owner);
        let connecting = spawn_blocking(move || {
            let _turn = turn;
            (*owner).as_ref().connect(until)
        });
        connecting.await.map_err(|error| End::TooLate(error.to_string()))?.map_err(End::Final)
    }
}
