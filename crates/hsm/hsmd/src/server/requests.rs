//! Drives a request's outcome: jobs to a pool, proposals to Raft, and the reply back to the connection's worker.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use casemate_cluster::Cluster;
use casemate_cluster::daemon::{BUSY, wire_error};
use casemate_hsm::{Answered, Caller, Job, Leaves, Outcome, Proposal};
use casemate_protocol::Error;
use casemate_protocol::identity::ClientInstance;
use casemate_protocol::messages::{Answer, Reply};

use super::Shared;
use super::memory::Reservation;
use super::pool::Pool;
use super::worker::{Inbox, Message, Urgency};

/// The identity under which a request is queued fairly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Client {
    /// A logged-in process.
    Known(ClientInstance),
    /// Any unauthenticated client at this address.
    Unauthenticated(IpAddr),
}

impl Client {
    pub(crate) fn of(caller: &Caller) -> Self {
        let known = caller.log_in.as_ref().map(|log_in| Self::Known(log_in.client()));
        known.unwrap_or(Self::Unauthenticated(caller.source))
    }
}

/// A reply's destination: the worker, the connection (by a number that is never reused) and the request.
pub(crate) struct ReplyRoute {
    pub(crate) shared: Arc<Shared>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) client: Client,
    pub(crate) connection: u64,
    pub(crate) sequence: u64,
    /// The request's memory reservation.
    pub(crate) held: Reservation,
}

impl ReplyRoute {
    fn send(self, answered: Answered, urgency: Urgency) {
        let message = Message::Answer {
            connection: self.connection,
            sequence: self.sequence,
            answered: Box::new(answered),
            held: self.held,
        };
        self.inbox.send_with(message, urgency);
    }

    /// Sends a reply, after waiting for a revocation to propagate if it requires that.
    fn answer(self, answered: Answered, urgency: Urgency) {
        if answered.leaves != Leaves::Settled {
            return self.send(answered, urgency);
        }
        let shared = Arc::clone(&self.shared);
        let index = shared.reader.index().0;
        let settled = move |unconfirmed: Vec<u64>| {
            let mut answered = answered;
            answered.reply.unconfirmed = self.shared.reader.name_hsms(&unconfirmed);
            self.send(answered, Urgency::Now);
        };
        shared.cluster.await_propagation(index, Box::new(settled));
    }

    fn fail(self, error: Error) {
        self.send(Answered::new(Reply::error(error)), Urgency::Now);
    }
}

/// Returns the reply if it is ready. Otherwise it will arrive in the worker's inbox.
pub(crate) fn drive(outcome: Outcome, route: impl FnOnce() -> ReplyRoute) -> Option<Answered> {
    match outcome {
        Outcome::Reply(answered) if answered.leaves != Leaves::Settled => Some(answered),
        outcome => {
            let route = route();
            route.shared.unanswered.fetch_add(1, Ordering::SeqCst);
            route.inbox.expect();
            advance(outcome, route, Urgency::Now);
            None
        }
    }
}

/// Advances an outcome by one step. `urgency` applies only to a reply that is ready now.
pub(crate) fn advance(outcome: Outcome, route: ReplyRoute, urgency: Urgency) {
    match outcome {
        Outcome::Reply(answered) => route.answer(answered, urgency),
        Outcome::Offload(job) => submit(job, route, |shared| &shared.pool),
        Outcome::Stretch(job) => submit(job, route, |shared| &shared.passwords),
        Outcome::Report(job) => {
            let cluster = Arc::clone(&route.shared.cluster);
            submit(Box::new(move || with_current_voters(job(), &cluster)), route, |shared| {
                &shared.reports
            });
        }
        Outcome::ConfirmThen(job) => {
            let shared = Arc::clone(&route.shared);
            shared.cluster.confirm(Box::new(move |confirmed| match confirmed {
                Ok(()) => {
                    advance(job(), route, Urgency::Now);
                    casemate_crypto::wipe::stack();
                }
                Err(error) => route.fail(wire_error(error)),
            }));
        }
        Outcome::WaitFor(wait) => {
            let shared = Arc::clone(&route.shared);
            let (index, within) = (wait.index, Duration::from_millis(wait.within_ms));
            let waited = move |reached: bool| {
                if reached {
                    submit(wait.job, route, |shared| &shared.pool);
                } else {
                    route.send(wait.late(), Urgency::Now);
                }
            };
            shared.cluster.wait_for(index, within, Box::new(waited));
        }
        Outcome::Propose(proposal) => propose(proposal, route),
    }
}

/// Takes the voters of a status reply straight from Raft. The module's copy is refreshed only a few times a second, so one HSM would still report the
/// old voters after another has confirmed a membership change.
fn with_current_voters(mut outcome: Outcome, cluster: &Cluster) -> Outcome {
    if let Outcome::Reply(answered) = &mut outcome
        && let Some(Answer::Status(status)) = &mut answered.reply.answer
    {
        let raft = cluster.status();
        for hsm in &mut status.hsms {
            hsm.votes = raft.members.iter().any(|member| member.node == hsm.node && member.voter);
        }
        status.voters_change |= !raft.settled;
    }
    outcome
}

fn submit(job: Job, route: ReplyRoute, pool: impl FnOnce(&Shared) -> &Pool) {
    let shared = Arc::clone(&route.shared);
    if let Err((_job, route)) = pool(&shared).submit((job, route)) {
        route.fail(BUSY);
    }
}

fn propose(proposal: Proposal, route: ReplyRoute) {
    // Store new secrets first, so that entries sealed under them are readable after a crash. This runs in the pool.
    if let Some(secrets) = &proposal.persist
        && let Err(error) = route.shared.persist(secrets)
    {
        return route.fail(error);
    }
    let finish = proposal.finish;
    let (shared, client) = (Arc::clone(&route.shared), route.client);
    shared.writes.propose(
        client,
        proposal.entry,
        Box::new(move |result| {
            let answered = match &result {
                Ok(committed) => finish(Ok(&committed.reply)),
                Err(error) => finish(Err(wire_error(*error))),
            };
            route.answer(answered, Urgency::Now);
        }),
    );
}
