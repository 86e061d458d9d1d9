//! Group commit: callers that wait for the same lock share one transaction in the database.
//!
//! A spawned task takes the lock and fetches the reads that all members of the group have named. It
//! then gives each member in turn a [`Transaction`], which sees the writes of the earlier members,
//! and finally commits for all. No member's commit returns before that.
//!
//! Only a group of one presumes its rows. A larger group already shares its round trips, and one
//! member's wrong presumption would fail all the others.

use std::collections::HashMap;
use std::sync::Arc;

use casemate_aws_wire::AccountId;
use tokio::sync::{Mutex, oneshot, watch};

use super::session::Session;
use super::{Mode, Transaction};
use crate::engine::Boxed;
use crate::error::closed;
use crate::lock_deadline::{LOCK_WAIT, LockDeadline};
use crate::locks::Exclude;
use crate::round_trips::counted;
use crate::{
    Database, Error, Reads, Result, count_round_trips, journal, lock, note_round_trips, presumption,
};

/// Bounds how long a group holds its lock, and how much it writes at once.
const MEMBERS_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq, Hash)]
enum Lock {
    Call(AccountId),
    Named(String),
}

impl Lock {
    fn exclude(&self) -> Exclude<'_> {
        match self {
            Self::Call(account) => Exclude::Call(account),
            Self::Named(name) => Exclude::Account(name),
        }
    }
}

/// A result of the group's task, and the round trips that it took.
type Counted<T> = (Result<T>, u32);
type Member = oneshot::Sender<Counted<Transaction>>;

struct Caller {
    reads: Reads,
    may_presume: bool,
    member: Member,
}

/// Spawns the task of a group when it is dropped.
struct Start<'a>(&'a Database, &'a Lock);

impl Drop for Start<'_> {
    fn drop(&mut self) {
        self.0.start_group(self.1.clone());
    }
}

/// The callers that wait for a group, by lock. For each entry, a task is spawned that will
/// take the first callers as its members.
#[derive(Default)]
pub(crate) struct Waiting(std::sync::Mutex<HashMap<Lock, Vec<Caller>>>);

/// The future result of a shared transaction's commit.
#[derive(Clone)]
pub struct Outcome(watch::Receiver<Option<Counted<()>>>);

impl Outcome {
    /// Waits for the commit.
    pub async fn committed(mut self) -> Result<()> {
        let ended = self.0.wait_for(Option::is_some).await.map_err(closed)?;
        let (result, trips) = ended.as_ref().ok_or_else(|| closed(()))?;
        note_round_trips(*trips);
        result.as_ref().copied().map_err(Error::duplicate)
    }
}

impl Database {
    /// Like [`Self::begin_call`], but shares one commit with other calls that wait for the same
    /// account's lock.
    ///
    /// The caller must base its decisions on what it reads through the transaction, because caches
    /// and other reads do not show the other members' writes. While it holds the transaction, it
    /// must not wait for anything else or delete records in bulk. If it answers without committing,
    /// it must first await [`Transaction::basis`].
    pub async fn join_call(&self, account: &AccountId, reads: Reads) -> Result<Transaction> {
        self.join(Lock::Call(account.clone()), reads).await
    }

    /// Like [`Self::join_call`], under the lock of [`Self::begin_named`].
    pub async fn join_named(&self, lock: &str, reads: Reads) -> Result<Transaction> {
        self.join(Lock::Named(lock.into()), reads).await
    }

    fn join(&self, key: Lock, reads: Reads) -> Boxed<'_, Transaction> {
        Box::pin(presumption::begin(reads, move |reads, may_presume| {
            self.join_a_group(key, reads, may_presume)
        }))
    }

    /// Joins the next group, and tries again if that group fails for a reason that need not apply
    /// to this caller. The caller's own deadline bounds all attempts.
    async fn join_a_group(
        &self,
        key: Lock,
        reads: Reads,
        may_presume: bool,
    ) -> Result<Transaction> {
        let join = async {
            loop {
                reads.check_tables(&self.shared.pool.table_locks)?;
                match self.join_next_group(&key, reads.clone(), may_presume).await {
                    // The locked table may be one that only another member reads, and the group's
                    // deadline may be earlier than this caller's.
                    Err(Error::TableLocked(table)) if !journal::TABLES.contains(&&*table) => {}
                    Err(Error::Timeout(LOCK_WAIT, _)) => {}
                    joined => return joined,
                }
            }
        };
        LockDeadline::current().bound(join).await
    }

    async fn join_next_group(
        &self,
        key: &Lock,
        reads: Reads,
        may_presume: bool,
    ) -> Result<Transaction> {
        let (member, turn) = oneshot::channel();
        let is_first = {
            let mut waiting = lock(&self.shared.waiting.0);
            let callers = waiting.entry(key.clone()).or_default();
            callers.push(Caller { reads, may_presume, member });
            callers.len() == 1
        };

        // The other writes of this task get to join before the group starts, so that they share it.
        if is_first {
            let _start = Start(self, key);
            tokio::task::yield_now().await;
        }

        let (transaction, trips) = turn.await.map_err(closed)?;
        note_round_trips(trips);
        transaction
    }

    fn start_group(&self, key: Lock) {
        let database = self.clone();
        tokio::spawn(async move { count_round_trips(database.run_group(&key)).await });
    }

    /// Takes the waiting callers. Those beyond the group's size are left to a new group.
    fn take_callers(&self, key: &Lock) -> Vec<Caller> {
        let mut waiting = lock(&self.shared.waiting.0);
        let mut callers = waiting.remove(key).unwrap_or_default();
        callers.retain(|caller| !caller.member.is_closed());
        if callers.len() > MEMBERS_MAX {
            waiting.insert(key.clone(), callers.split_off(MEMBERS_MAX));
            self.start_group(key.clone());
        }
        callers
    }

    async fn run_group(&self, key: &Lock) {
        let turn = self.turn(key.exclude()).await;
        let callers = self.take_callers(key);
        let presumed = match &callers[..] {
            [] => return,
            [Caller { reads, may_presume: true, .. }] => {
                let memory = lock(&self.shared.presumptions.memory);
                reads.presume(|table, id| memory.recall(table, id))
            }
            _ => None,
        };

        let (reads, members): (Vec<_>, Vec<_>) =
            callers.into_iter().map(|it| (it.reads, it.member)).unzip();
        let reads = reads.into_iter().fold(Reads::default(), Reads::and);

        let begun = async {
            let turn = turn?.for_calls(members.len());
            match presumed {
                Some(rows) => Ok(Session::presume(self, key.exclude(), turn, rows)),
                None => Session::begin(self, key.exclude(), turn, &reads).await,
            }
        };
        match begun.await {
            Ok(session) => self.serve(session, members).await,
            Err(error) => {
                members.into_iter().for_each(|it| drop(it.send((Err(error.duplicate()), 0))));
            }
        }
    }

    async fn serve(&self, mut session: Session, members: Vec<Member>) {
        session.is_remembered = true;
        let shared = Arc::new(Mutex::new(session));
        let (end, outcome) = watch::channel(None);
        let trips = counted();

        let mut session = Arc::clone(&shared).lock_owned().await;
        for member in members {
            let outcome = Outcome(outcome.clone());
            let follows_writes = session.has_writes();
            let mode = Mode::Shared { outcome, follows_writes };
            drop(member.send((Ok(Transaction::new(self, session, mode)), trips)));

            // The member's turn ends when it commits or drops its transaction. A member that
            // commits has marked its writes as kept, so this undoes only those of a member that has
            // not.
            session = Arc::clone(&shared).lock_owned().await;
            session.undo();
        }

        let committed = session.commit().await;
        end.send_replace(Some((committed, counted() - trips)));
    }
}
