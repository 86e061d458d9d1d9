//! The ways to start a transaction, and the writes of a single record.

use std::sync::Arc;

use casemate_aws_wire::AccountId;
use tokio::sync::Mutex;

use super::session::Session;
use super::{Mode, Transaction};
use crate::engine::Boxed;
use crate::locks::Exclude;
use crate::{Database, Reads, Record, Result, presumption};

impl Database {
    /// Starts a transaction that excludes every other writer, so such transactions must be rare and
    /// short. While it is open, the caller must not write through the `Database` or wait for
    /// anything slow.
    pub async fn begin(&self) -> Result<Transaction> {
        self.transaction(Exclude::Everyone, Reads::default()).await
    }

    /// Like [`Self::begin`], but excludes only the transactions of `account` and those that
    /// exclude everyone. It is serializable if all writers of the records it reads do the same.
    pub async fn begin_for(&self, account: &AccountId) -> Result<Transaction> {
        self.transaction(Exclude::Account(account), Reads::default()).await
    }

    /// Like [`Self::begin_for`], but takes a lock that is not an account's. All writers of the
    /// records must agree on the lock's name, such as the name of the table.
    pub async fn begin_named(&self, lock: &str) -> Result<Transaction> {
        self.transaction(Exclude::Account(lock), Reads::default()).await
    }

    /// Like [`Self::begin_for`], but for a tenant's call, which gives way to the installation's own
    /// writers. The round trip that takes the lock also fetches `reads`.
    pub async fn begin_call(&self, account: &AccountId, reads: Reads) -> Result<Transaction> {
        self.transaction(Exclude::Call(account), reads).await
    }

    fn transaction<'a>(&'a self, exclude: Exclude<'a>, reads: Reads) -> Boxed<'a, Transaction> {
        Box::pin(presumption::begin(reads, move |reads, _| async move {
            let turn = self.turn(exclude).await?;
            let session = Session::begin(self, exclude, turn, &reads).await?;
            Ok(self.own(session, Mode::Alone).await)
        }))
    }

    async fn own(&self, session: Session, mode: Mode) -> Transaction {
        Transaction::new(self, Arc::new(Mutex::new(session)).lock_owned().await, mode)
    }

    /// Starts a rehearsal: a transaction that takes no lock and discards its writes. Running a
    /// request's code in a rehearsal first refuses an unauthorized or invalid request before it can
    /// delay any writer.
    pub async fn rehearse(&self) -> Result<Transaction> {
        let writer = Box::pin(self.mock_writer()).await?;
        Ok(Box::pin(self.own(Session::rehearse(self, writer), Mode::Rehearsal)).await)
    }

    /// Inserts or replaces one record, excluding every other writer.
    pub async fn put<R: Record>(&self, record: &R) -> Result<()> {
        self.put_under(Exclude::Everyone, record).await
    }

    /// Inserts or replaces one record of `account`.
    pub async fn put_for<R: Record>(&self, account: &AccountId, record: &R) -> Result<()> {
        self.put_under(Exclude::Account(account), record).await
    }

    /// Inserts or replaces one record, under the lock of [`Self::begin_named`].
    pub async fn put_named<R: Record>(&self, lock: &str, record: &R) -> Result<()> {
        self.put_under(Exclude::Account(lock), record).await
    }

    /// Deletes one record if it exists, excluding every other writer.
    pub async fn delete<R: Record>(&self, id: &str) -> Result<()> {
        let mut transaction = self.transaction_on::<R>(Exclude::Everyone, id).await?;
        transaction.delete::<R>(id).await?;
        transaction.commit().await
    }

    /// Changes a record atomically and returns it, or `None` if it does not exist. It excludes
    /// every other writer.
    pub async fn update<R: Record>(
        &self,
        id: &str,
        change: impl FnOnce(&mut R),
    ) -> Result<Option<R>> {
        self.update_under(Exclude::Everyone, id, change).await
    }

    /// Like [`Self::update`], for a record of `account`.
    pub async fn update_for<R: Record>(
        &self,
        account: &AccountId,
        id: &str,
        change: impl FnOnce(&mut R),
    ) -> Result<Option<R>> {
        self.update_under(Exclude::Account(account), id, change).await
    }

    fn transaction_on<'a, R: Record>(
        &'a self,
        exclude: Exclude<'a>,
        id: &str,
    ) -> Boxed<'a, Transaction> {
        self.transaction(exclude, Reads::default().record::<R>(id))
    }

    async fn put_under<R: Record>(&self, exclude: Exclude<'_>, record: &R) -> Result<()> {
        let mut transaction = self.transaction_on::<R>(exclude, &record.id()).await?;
        transaction.put(record).await?;
        transaction.commit().await
    }

    async fn update_under<R: Record>(
        &self,
        exclude: Exclude<'_>,
        id: &str,
        change: impl FnOnce(&mut R),
    ) -> Result<Option<R>> {
        let mut transaction = self.transaction_on::<R>(exclude, id).await?;
        let Some(mut record) = transaction.get(id).await? else { return Ok(None) };

        change(&mut record);
        transaction.put(&record).await?;
        transaction.commit().await?;
        Ok(Some(record))
    }
}
