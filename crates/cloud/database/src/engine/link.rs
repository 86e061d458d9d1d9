//! One physical connection to either engine. Deadlines are left to `Connection`.

use sqlx::{AssertSqlSafe, Executor as _, SqliteConnection};

use super::postgres::Client;
use super::statement::{Kind, Value};
use super::{Boxed, Row, Statement};
use crate::Result;

pub(super) enum Link {
    Sqlite(SqliteConnection),
    Postgres(Client),
}

impl Link {
    /// Runs the statements in one round trip, and appends the rows of each to `answers`. PostgreSQL
    /// also receives the statements that follow a failed one, so several writes must be enclosed in
    /// a transaction.
    pub(super) fn fetch<'a>(
        &'a mut self,
        statements: &'a [Statement<'a>],
        answers: &'a mut Vec<Vec<Row>>,
    ) -> Boxed<'a, ()> {
        Box::pin(async move {
            match self {
                Self::Postgres(client) => client.fetch(statements, answers).await?,
                Self::Sqlite(connection) => {
                    for statement in statements {
                        answers.push(fetch_from_sqlite(connection, statement).await?);
                    }
                }
            }
            Ok(())
        })
    }

    /// Whether the server is known to have closed the connection.
    pub(super) fn is_closed(&self) -> bool {
        matches!(self, Self::Postgres(client) if client.is_closed())
    }

    pub(super) async fn close_when_answered(self) {
        if let Self::Postgres(client) = self {
            client.close_when_answered().await;
        }
    }

    pub(super) async fn run_script(&mut self, script: &str) -> Result<()> {
        self.fetch(&[Statement::script(script)], &mut Vec::new()).await
    }
}

async fn fetch_from_sqlite(
    connection: &mut SqliteConnection,
    statement: &Statement<'_>,
) -> Result<Vec<Row>> {
    let sql = AssertSqlSafe(&*statement.sql);
    if statement.kind == Kind::Script {
        connection.execute(sql).await?;
        return Ok(Vec::new());
    }

    let mut query = sqlx::query(sql).persistent(statement.kind == Kind::Cached);
    for value in &statement.values {
        query = match value {
            Value::Text(text) => query.bind(&**text),
            Value::Integer(integer) => query.bind(*integer),
            Value::Bytes(bytes) => query.bind(*bytes),
        };
    }
    Ok(connection.fetch_all(query).await?.into_iter().map(Row::Sqlite).collect())
}
