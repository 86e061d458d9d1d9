//! Group commit: callers that wait for the same lock share one transaction in the database.
//!
//! A spawned task takes the lock and fetches the reads that all members of the group have named. It
//! then gives each member in turn a [`Transaction`], which sees the writes of the earlier members,
//! and finally commits for all. No member's commit returns before that.

use std::collections::HashMap;
use std::sync::Arc;

use casemate_aws_wire::AccountId;
use tokio::sync::{Mutex, oneshot, watch};

use super::session::Session;
use super::{Mode, Transaction};
use crate::error::closed;
use crate::lock_deadline::{LOCK_WAIT, LockDeadline};
use crate::locks::Exclude;
use crate::round_trips::counted;
use crate::{Database, Error, Reads, Result, count_round_trips, journal, lock, note_round_trips};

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

/// The callers that wait for a group, by lock. For each entry, a task has been spawned that will
/// take the first callers as its members.
#[derive(Default)]
pub(crate) struct Waiting(std::sync::Mutex<HashMap<Lock, Vec<(Reads, Member)>>>);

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

    /// Joins the next group, and tries again if that group fails for a reason that need not apply
    /// to this caller. The caller's own deadline bounds all attempts.
    async fn join(&self, key: Lock, reads: Reads) -> Result<Transaction> {
        let join = async {
            loop {
                reads.check_tables(&self.shared.pool.table_locks)?;
                match self.join_next_group(&key, reads.clone()).await {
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

    async fn join_next_group(&self, key: &Lock, reads: Reads) -> Result<Transaction> {
        let (member, turn) = oneshot::channel();
        {
            let mut waiting = lock(&self.shared.waiting.0);
            let callers = waiting.entry(key.clone()).or_default();
            callers.push((reads, member));
            if callers.len() == 1 {
                self.start_group(key.clone());
            }
        }

        let (transaction, trips) = turn.await.map_err(closed)?;
        note_round_trips(trips);
        transaction
    }

    fn start_group(&self, key: Lock) {
        let database = self.clone();
        tokio::spawn(async move { count_round_trips(database.run_group(&key)).await });
    }

    /// Takes the waiting callers as members, and combines their reads. Callers beyond the group's
    /// size are left to a new group.
    fn take_members(&self, key: &Lock) -> (Reads, Vec<Member>) {
        let mut waiting = lock(&self.shared.waiting.0);
        let mut callers = waiting.remove(key).unwrap_or_default();
        callers.retain(|(_, member)| !member.is_closed());
        if callers.len() > MEMBERS_MAX {
            waiting.insert(key.clone(), callers.split_off(MEMBERS_MAX));
            self.start_group(key.clone());
        }
        drop(waiting);

        let (reads, members): (Vec<_>, _) = callers.into_iter().unzip();
        (reads.into_iter().fold(Reads::default(), Reads::and), members)
    }

    async fn run_group(&self, key: &Lock) {
        let turn = self.turn(key.exclude()).await;
        let (reads, members) = self.take_members(key);
        if members.is_empty() {
            return;
        }

        let begun = async {
            let turn = turn?.for_calls(members.len());
            Session::begin(self, key.exclude(), turn, &reads).await
        };
        match begun.await {
            Ok(session) => self.serve(session, members).await,
            Err(error) => {
                members.into_iter().for_each(|it| drop(it.send((Err(error.duplicate()), 0))));
            }
        }
    }

    async fn serve(&self, session: Session, members: Vec<Member>) {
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
