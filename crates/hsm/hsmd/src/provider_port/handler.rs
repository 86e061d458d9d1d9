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
use casemate_protocol::messages::{Answer, Data, JoinRequest, Reply};

use super::PoolKey;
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
pub(crate) struct Progress {
    phase: Option<Arc<ArcSwap<Phase>>>,
    pool_key: Option<Arc<PoolKey>>,
}

impl Progress {
    pub(super) fn observed(pool_key: Option<Arc<PoolKey>>) -> Self {
        Self { phase: Some(Arc::new(ArcSwap::from_pointee(Phase::Starting))), pool_key }
    }

    pub(super) const fn unobserved() -> Self {
        Self { phase: None, pool_key: None }
    }

    pub(crate) fn enter(&self, phase: Phase) {
        if let Some(current) = &self.phase {
            current.store(Arc::new(phase));
        }
    }

    /// Answers a request. `signature` is the pool key's, for a write that needs it.
    pub(super) fn answer(&self, source: IpAddr, operation: Operation, signature: &[u8]) -> Reply {
        let mut reply = self.dispatch(source, operation, signature);
        if let (Some(key), Some(Answer::Health(health))) = (&self.pool_key, &mut reply.answer) {
            key.vouch(health);
        }
        reply
    }

    /// Approves the move from the escrow key `current` to the newest one, if this cluster holds both.
    pub(super) fn approve(&self, current: &[u8]) -> Reply {
        let phase = self.phase.as_ref().map(|phase| phase.load_full());
        let (Some(key), Some(Phase::Hsm(reader, ..))) = (&self.pool_key, phase.as_deref()) else {
            return Reply::error(Error::UnknownRequest);
        };
        let next = reader.escrow_successor(current).ok_or(Error::BackupNotEscrowed);
        let approval = next.and_then(|next| key.approve(current, &next));
        let answer = |it: Vec<u8>| Answer::Data(Data { data: it.into(), ..Data::default() });
        approval.map(answer).map_or_else(Reply::error, Reply::new)
    }

    fn check(&self, reader: &Reader, operation: &Operation, signature: &[u8]) -> Result<(), Error> {
        let (Some(key), Operation::Write(write)) = (&self.pool_key, operation) else {
            return Ok(());
        };
        let change = write.change.as_ref().ok_or(Error::UnknownRequest)?;
        key.check(change, signature, &reader.provider_recipient().unwrap_or_default())
    }

    fn dispatch(&self, source: IpAddr, operation: Operation, signature: &[u8]) -> Reply {
        let health = |stage: Stage, identity: Option<&JoinRequest>| {
            let (stage, identity) = (stage.into(), identity.cloned());
            Reply::new(Answer::Health(Box::new(Health { stage, identity, ..Health::default() })))
        };
        let phase = self.phase.as_ref().map(|phase| phase.load_full());
        match (phase.as_deref().unwrap_or(&Phase::Starting), operation) {
            (Phase::Hsm(reader, cluster, clock), operation) => {
                if let Err(error) = self.check(reader, &operation, signature) {
                    return Reply::error(error);
                }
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
