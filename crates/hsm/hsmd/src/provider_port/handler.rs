//! Answers the provider according to the daemon's phase.

use std::net::IpAddr;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use casemate_cluster::daemon::wire_error;
use casemate_cluster::{Cluster, ProposeError};
use casemate_hsm::{EmptyModule, Outcome, Reader, Restored};
use casemate_protocol::Error;
use casemate_protocol::messages::provider::{Health, Operation, Stage};
use casemate_protocol::messages::{Answer, JoinRequest, Reply};

use crate::clock::Clock;

const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_MS: u64 = 100;

pub(crate) enum Phase {
    Starting,
    Joining(JoinRequest),
    Empty(Arc<EmptyModule>, Sender<Restored>),
    Hsm(Reader, Weak<Cluster>, Arc<Clock>),
    Witness(JoinRequest),
}

/// Where the starting daemon publishes its phase. Without a provider port it keeps nothing.
#[derive(Clone)]
pub(crate) struct Progress(Option<Arc<ArcSwap<Phase>>>);

impl Progress {
    pub(super) fn observed() -> Self {
        Self(Some(Arc::new(ArcSwap::from_pointee(Phase::Starting))))
    }

    pub(super) const fn unobserved() -> Self {
        Self(None)
    }

    pub(crate) fn enter(&self, phase: Phase) {
        if let Some(current) = &self.0 {
            current.store(Arc::new(phase));
        }
    }

    pub(super) fn answer(&self, source: IpAddr, operation: Operation) -> Reply {
        let health = |stage: Stage, identity: Option<&JoinRequest>| {
            let (stage, identity) = (stage.into(), identity.cloned());
            Reply::new(Answer::Health(Box::new(Health { stage, identity, ..Health::default() })))
        };
        let phase = self.0.as_ref().map(|phase| phase.load_full());
        match (phase.as_deref().unwrap_or(&Phase::Starting), operation) {
            (Phase::Hsm(reader, cluster, clock), operation) => {
                let outcome = reader.handle_provider(source, operation, clock.now());
                let mut reply = complete(outcome, cluster).unwrap_or_else(Reply::error);
                if let Some(Answer::Health(health)) = &mut reply.answer {
                    health.clock_ms = clock.agreed().0;
                }
                reply
            }
            (Phase::Empty(module, done), operation) => {
                let taken = module.answer_provider(operation);
                match taken.restored.map(|restored| done.send(*restored).is_ok()) {
                    Some(false) => Reply::error(Error::ShuttingDown),
                    Some(true) | None => taken.reply,
                }
            }
            (Phase::Starting, Operation::Health(_)) => health(Stage::Starting, None),
            (Phase::Joining(this), Operation::Health(_)) => health(Stage::Joining, Some(this)),
            (Phase::Witness(this), Operation::Health(_)) => health(Stage::Member, Some(this)),
            (Phase::Witness(_), _) => Reply::error(Error::IsWitness),
            (Phase::Starting | Phase::Joining(_), _) => Reply::error(Error::NotReady(RETRY_MS)),
        }
    }
}

/// Drives an outcome to its reply on this thread.
fn complete(mut outcome: Outcome, cluster: &Weak<Cluster>) -> Result<Reply, Error> {
    loop {
        outcome = match outcome {
            Outcome::Reply(answered) => return Ok(answered.reply),
            Outcome::Offload(job) => job(),
            Outcome::ConfirmThen(job) => {
                wait(cluster, Cluster::confirm)?;
                job()
            }
            Outcome::Propose(proposal) => {
                let committed =
                    wait(cluster, |cluster, done| cluster.propose(proposal.entry, done))?;
                Outcome::Reply((proposal.finish)(Ok(&committed.reply)))
            }
            // The remaining outcomes belong to logins and client sessions.
            _ => return Err(Error::Internal),
        };
    }
}

fn wait<T: Send + 'static>(
    cluster: &Weak<Cluster>,
    submit: impl FnOnce(&Cluster, Box<dyn FnOnce(Result<T, ProposeError>) + Send>),
) -> Result<T, Error> {
    let (sender, receiver) = channel();
    let done = Box::new(move |result| drop(sender.send(result)));
    submit(cluster.upgrade().ok_or(Error::ShuttingDown)?.as_ref(), done);
    let result = receiver.recv_timeout(COMMIT_TIMEOUT);
    result.map_err(|_timeout| Error::DeadlineExceeded)?.map_err(wire_error)
}
