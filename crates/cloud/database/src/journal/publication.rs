//! Keeps the journal working in a PostgreSQL database that has a publication.
//!
//! PostgreSQL refuses to delete from a published table without a replica identity, and `unsealed` has
//! no primary key. The change is no migration: earlier releases refuse a later version of the
//! journal, and would export any other component, which a restore would then take as applied.

use crate::engine::{Engine, Purpose, Statement};
use crate::locks::Exclude;
use crate::{Database, Result};

const LACKS_IDENTITY: &str =
    "SELECT 1 FROM pg_class WHERE oid = to_regclass('unsealed') AND relreplident = 'd'";
/// All writers queue behind it while it waits, for example for `pg_dump`.
const SET_IDENTITY: &str =
    "SET LOCAL lock_timeout = '500ms'; ALTER TABLE unsealed REPLICA IDENTITY FULL";

impl Database {
    /// A failure matters only once numbering fails, which is reported and repeats this.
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
