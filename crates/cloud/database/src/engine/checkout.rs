//! Lends the pool's connections. A connection counts towards the pool's size for as long as its
//! server process may still be working, even after its caller has given up.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::timeout;

use super::Pool;
use super::link::Link;
use super::occupancy::{Occupancy, REFUSAL_PAUSE, Step, User};
use crate::error::since;
use crate::{Error, Result, lock};

/// An idle connection is closed after this long, because firewalls and load balancers silently drop
/// connections that are idle for minutes.
const MAX_IDLE: Duration = Duration::from_secs(60);
const NO_ANSWER: &str = "a new connection gets no answer, as from a pooler that is at its limit";

/// The pool's idle connections, and the counts of those that are lent or being opened.
#[derive(Default)]
pub(super) struct Links {
    /// The idle connections and since when they are idle. The most recently used one is last.
    pub(super) idle: Vec<(Link, Instant)>,
    /// The poll's own connection, between two polls.
    pub(super) poll: Option<Link>,
    /// When the server last refused a connection because of a limit, and its message.
    pub(super) refusal: Option<(Instant, String)>,
    readers: usize,
    writers: usize,
    opening: usize,
    is_poll_waiting: bool,
}

impl Links {
    pub(super) fn occupancy(&self) -> Occupancy {
        Occupancy {
            readers: self.readers,
            writers: self.writers,
            opening: self.opening,
            idle: self.idle.len(),
            is_poll_waiting: self.is_poll_waiting,
            refusal_age: self.refusal.as_ref().map(|(time, _)| time.elapsed()),
        }
    }

    const fn lent_to(&mut self, user: User) -> Option<&mut usize> {
        match user {
            User::Reader => Some(&mut self.readers),
            User::Writer => Some(&mut self.writers),
            User::Poll | User::SoleWriter => None,
        }
    }
}

/// A connection that is lent. Dropping it closes the connection.
pub(super) struct Checkout {
    pub(super) link: Link,
    /// The pool's epoch when the connection was lent.
    pub(super) epoch: u64,
    /// Whether the connection was idle before, in which case the server may have closed it.
    pub(super) was_idle: bool,
    loan: Loan,
}

/// Counts a connection as lent until this guard is dropped.
struct Loan {
    pool: Arc<Pool>,
    user: User,
    /// The connection and its epoch, once it has been given back for reuse.
    returned: Option<(Link, u64)>,
}

/// Counts a connection as being opened until this guard is dropped.
struct Opening<'a>(&'a Pool);

enum Admitted<'a> {
    Idle(Checkout),
    ToOpen(Opening<'a>),
}

impl Checkout {
    /// Returns the connection to the pool. It must not be in a transaction or await an answer.
    pub(super) fn give_back(self) {
        let Self { link, epoch, mut loan, .. } = self;
        loan.returned = Some((link, epoch));
    }

    /// Closes the connection once the server has answered what was sent. A server process that
    /// waits for a lock would not notice a closed socket, and would remain beside its replacement.
    pub(super) async fn close_when_answered(self) {
        self.link.close_when_answered().await;
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let mut links = lock(&self.pool.links);
        if let Some(count) = links.lent_to(self.user) {
            *count -= 1;
        }

        match self.returned.take().filter(|(_, epoch)| *epoch == self.pool.epoch()) {
            Some((link, _)) if self.user == User::Poll => links.poll = Some(link),
            Some((link, _)) => links.idle.push((link, Instant::now())),
            None => {}
        }

        drop(links);
        self.pool.changed.notify_waiters();
    }
}

impl Drop for Opening<'_> {
    fn drop(&mut self) {
        lock(&self.0.links).opening -= 1;
        self.0.changed.notify_waiters();
    }
}

impl Pool {
    /// Lends an idle connection, or opens a new one. If the server refuses a new connection because
    /// of a limit, the caller waits for an open one to become free. Only the poll never waits.
    pub(super) async fn check_out(self: &Arc<Self>, user: User) -> Result<Checkout> {
        let asked = tokio::time::Instant::now();
        loop {
            let admit = async { Ok(self.admit(user).await) };
            let admitted = since(asked, self.dialect.deadline, "waiting for a connection", admit);
            let _opening = match admitted.await.map_err(|error| self.explain_wait(error))? {
                Admitted::Idle(checkout) => return Ok(checkout),
                Admitted::ToOpen(opening) => opening,
            };

            let epoch = self.epoch();
            match self.during(epoch, Box::pin(self.connect(user))).await {
                Ok(link) => {
                    if let Some(checkout) = self.add(link, epoch, user) {
                        return Ok(checkout);
                    }
                }
                Err(Error::TooManyConnections(message)) => self.note_refusal(message, user)?,
                // A pooler that is at its limit lets a new connection wait instead of refusing it.
                Err(Error::Timeout(..)) if user != User::Poll && self.has_connections() => {
                    self.note_refusal(NO_ANSWER.into(), user)?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until `user` may take or open a connection. Readers have one queue and writers
    /// another, because a writer may have to leave an idle connection to the readers.
    async fn admit(self: &Arc<Self>, user: User) -> Admitted<'_> {
        let _first_in_queue = match user {
            User::Reader => Some(self.waiting_readers.lock().await),
            User::Writer => Some(self.waiting_writers.lock().await),
            User::Poll | User::SoleWriter => None,
        };

        loop {
            let changed = self.changed.notified();
            if let Some(admitted) = self.try_admit(user) {
                return admitted;
            }
            timeout(REFUSAL_PAUSE, changed).await.unwrap_or_default();
        }
    }

    fn try_admit(self: &Arc<Self>, user: User) -> Option<Admitted<'_>> {
        let mut links = lock(&self.links);
        links.idle.retain(|(_, since)| since.elapsed() < MAX_IDLE);

        if let Some(own) = links.poll.take_if(|_| user == User::Poll) {
            return Some(Admitted::Idle(self.lend(&mut links, own, user)));
        }
        match links.occupancy().step(user, self.size) {
            Step::TakeIdle => self.lend_idle(&mut links, user).map(Admitted::Idle),
            Step::Open => {
                links.opening += 1;
                Some(Admitted::ToOpen(Opening(self)))
            }
            Step::Wait => None,
        }
    }

    /// Adds a new connection to the pool, and lends it unless another user needs it more.
    fn add(self: &Arc<Self>, link: Link, epoch: u64, user: User) -> Option<Checkout> {
        let mut links = lock(&self.links);
        if epoch != self.epoch() {
            return None;
        }

        links.idle.push((link, Instant::now()));
        if links.occupancy().step(user, self.size) != Step::TakeIdle {
            return None;
        }
        Some(Checkout { was_idle: false, ..self.lend_idle(&mut links, user)? })
    }

    fn lend_idle(self: &Arc<Self>, links: &mut Links, user: User) -> Option<Checkout> {
        let (link, _) = links.idle.pop()?;
        Some(self.lend(links, link, user))
    }

    fn lend(self: &Arc<Self>, links: &mut Links, link: Link, user: User) -> Checkout {
        if let Some(count) = links.lent_to(user) {
            *count += 1;
        }
        links.is_poll_waiting &= user != User::Poll;

        let loan = Loan { pool: Arc::clone(self), user, returned: None };
        Checkout { link, epoch: self.epoch(), was_idle: true, loan }
    }

    /// Notes that the server has refused a connection because of a limit. Other users then wait,
    /// but the poll gets the error, and the pool reserves an idle connection for the next poll.
    fn note_refusal(&self, message: String, user: User) -> Result<()> {
        let mut links = lock(&self.links);
        links.refusal = Some((Instant::now(), message.clone()));
        if user != User::Poll {
            return Ok(());
        }

        links.is_poll_waiting = true;
        Err(Error::TooManyConnections(message))
    }

    /// Replaces the `timeout` of a wait for a connection with the server's refusal, if there was
    /// one during the wait.
    fn explain_wait(&self, timeout: Error) -> Error {
        let refusal = self.refusal_within(self.dialect.deadline);
        refusal.map_or(timeout, Error::TooManyConnections)
    }
}
