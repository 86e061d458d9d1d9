//! Keeps the journal working in a PostgreSQL database that has a publication for logical
//! replication.
//!
//! PostgreSQL refuses to delete from a published table that has no replica identity, and the table
//! `unsealed` has no primary key to serve as one. This module therefore sets the identity when the
//! database is opened. A migration could not do that: earlier releases refuse a later version of
//! the journal's schema. They would also export the version of any new component, and a restore
//! would then consider that migration applied.

use crate::engine::{Engine, Purpose, Statement};
use crate::locks::Exclude;
use crate::{Database, Result};

const LACKS_IDENTITY: &str =
    "SELECT 1 FROM pg_class WHERE oid = to_regclass('unsealed') AND relreplident = 'd'";
/// The lock timeout is short because all writers queue behind this statement while it waits for the
/// table, for example during a `pg_dump`.
const SET_IDENTITY: &str =
    "SET LOCAL lock_timeout = '500ms'; ALTER TABLE unsealed REPLICA IDENTITY FULL";

impl Database {
    /// Gives the table `unsealed` a replica identity if it has none. A failure is only logged: it
    /// matters only if numbering then fails, and the monitor reports that and calls this again.
    pub(crate) async fn permit_publication(&self) {
        if let Err(error) = Box::pin(self.set_replica_identity()).await {
            tracing::debug!(%error, "cannot give the journal a replica identity");
        }
    }

    async fn set_replica_identity(&self) -> Result<()> {
        if self.engine() != Engine::Postgres
            || self.read(Statement::new(LACKS_IDENTITY)).await?.is_empty()
        {
            return Ok(());
        }

        let mut writer = self.writer(Purpose::Write, Exclude::Nobody).await?;
        writer.connection.execute(Statement::script(SET_IDENTITY)).await?;
        self.commit(&mut writer).await
    }
}
