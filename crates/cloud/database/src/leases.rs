//! Leases, which elect one front end for a job. They run on the database's clock.

use std::time::Duration;

use casemate_aws_wire::UnixMillis;

use crate::engine::{Purpose, Statement};
use crate::locks::Exclude;
use crate::{Database, Result};

impl Database {
    /// Takes or renews a lease. Returns `false` while another holder's lease is valid.
    pub async fn acquire_lease(&self, name: &str, holder: &str, term: Duration) -> Result<bool> {
        let now = self.shared.pool.dialect.now;
        let upsert = Statement::new(format!(
            "INSERT INTO leases VALUES ($1, $2, {now} + $3) ON CONFLICT (name) DO UPDATE \
             SET holder = excluded.holder, expires = excluded.expires \
             WHERE leases.holder = excluded.holder OR leases.expires <= {now} RETURNING name"
        ));
        let term = u32::try_from(term.as_millis()).unwrap_or(u32::MAX);
        self.write_lease(upsert.text(name).text(holder).integer(term)).await
    }

    /// Publishes `text` to the other front ends for the length of `term`. The text is stored as the
    /// holder of the lease `{prefix}{name}`, which only this front end may write. Unlike a record,
    /// it is neither authenticated nor backed up. Expired announcements under `prefix` are deleted.
    pub async fn announce(
        &self,
        prefix: &str,
        name: &str,
        text: &str,
        term: Duration,
    ) -> Result<()> {
        let now = self.shared.pool.dialect.now;
        let name = format!("{prefix}{name}");
        let upsert = Statement::new(format!(
            "INSERT INTO leases VALUES ($1, $2, {now} + $3) ON CONFLICT (name) DO UPDATE \
             SET holder = excluded.holder, expires = excluded.expires RETURNING name"
        ));
        let term = u32::try_from(term.as_millis()).unwrap_or(u32::MAX);
        self.write_lease(upsert.text(&name).text(text).integer(term)).await?;

        let prune =
            format!("DELETE FROM leases WHERE name LIKE $1 AND expires <= {now} RETURNING name");
        self.write_lease(Statement::new(prune).text(&format!("{prefix}%"))).await.map(drop)
    }

    /// Ends a lease if `holder` has it.
    pub async fn release_lease(&self, name: &str, holder: &str) -> Result<()> {
        let delete =
            Statement::new("DELETE FROM leases WHERE name = $1 AND holder = $2 RETURNING name");
        self.write_lease(delete.text(name).text(holder)).await.map(drop)
    }

    /// The holder of a lease that has not expired.
    pub async fn lease_holder(&self, name: &str) -> Result<Option<String>> {
        let now = self.shared.pool.dialect.now;
        let select = Statement::new(format!(
            "SELECT holder FROM leases WHERE name = $1 AND expires > {now}"
        ));
        self.read(select.text(name))
            .await?
            .pop()
            .map(|row| row.text(0).map(String::from))
            .transpose()
    }

    /// Lists the valid leases whose names begin with `prefix`, each as the rest of its name and its
    /// holder.
    pub async fn leases(&self, prefix: &str) -> Result<Vec<(String, String)>> {
        let now = self.shared.pool.dialect.now;
        let select = format!("SELECT name, holder FROM leases WHERE expires > {now}");

        let mut found = Vec::new();
        for row in self.read(Statement::new(select)).await? {
            if let Some(name) = row.text(0)?.strip_prefix(prefix) {
                found.push((name.to_owned(), row.text(1)?.to_owned()));
            }
        }
        Ok(found)
    }

    /// Lists the leases under `prefix` that have expired without being released, each as the rest
    /// of its name and the time of its last renewal. `term` must be the term for which they were
    /// taken.
    pub async fn expired_leases(
        &self,
        prefix: &str,
        term: Duration,
    ) -> Result<Vec<(String, UnixMillis)>> {
        let now = self.shared.pool.dialect.now;
        let select = format!("SELECT name, expires - $1 FROM leases WHERE expires <= {now}");
        let term = u32::try_from(term.as_millis()).unwrap_or(u32::MAX);

        let mut found = Vec::new();
        for row in self.read(Statement::new(select).integer(term)).await? {
            if let Some(name) = row.text(0)?.strip_prefix(prefix) {
                found.push((name.to_owned(), UnixMillis(row.integer(1)?)));
            }
        }
        Ok(found)
    }

    /// Runs a statement that returns the rows it has written, and commits if there are any.
    async fn write_lease(&self, statement: Statement<'_>) -> Result<bool> {
        let mut writer = self.writer(Purpose::Write, Exclude::Nobody).await?;
        if writer.connection.fetch(statement).await?.is_empty() {
            return writer.connection.rollback().await.map(|()| false);
        }
        self.commit(&mut writer).await.map(|()| true)
    }
}
