//! One connection to PostgreSQL. It pipelines statements, that is, sends each without waiting for
//! the previous answer.
//!
//! No statement stays prepared on the server. A statement therefore takes one round trip even at
//! its first use and through a pooler, and is always planned for the present size of its table.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use tokio::net::{TcpStream, UnixStream};
use tokio::task::JoinHandle;
use tokio_postgres::Config;
use tokio_postgres::types::{ToSql, Type};

use super::demands::Stream;
use super::tls::Negotiated;
use super::url::Host;
use crate::engine::statement::{Kind, Value};
use crate::engine::{Row, Statement};
use crate::{EngineError, Error, Result, lock};

/// A connection. Dropping it closes the socket, even in the middle of a statement.
pub(in crate::engine) struct Client {
    client: tokio_postgres::Client,
    task: Task,
    /// Why the connection has ended. The driver tells a statement only that it is closed.
    failure: Arc<Mutex<Option<tokio_postgres::Error>>>,
}

/// The task that owns the socket.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn open(host: &Host) -> Result<Box<dyn Stream>> {
    if let Some(path) = host.socket() {
        return Ok(Box::new(UnixStream::connect(path).await.map_err(EngineError::io)?));
    }

    let connected = match host.address {
        Some(address) => TcpStream::connect((address, host.port)).await,
        None => TcpStream::connect((host.host.as_str(), host.port)).await,
    };
    let socket = connected.map_err(EngineError::io)?;
    socket.set_nodelay(true).map_err(EngineError::io)?;

    Ok(match host.tls.negotiate(socket, &host.host).await? {
        Negotiated::Plain(socket) => Box::new(socket),
        Negotiated::Encrypted(stream) => stream,
    })
}

impl Client {
    pub(super) async fn connect(host: &Host, config: &Config) -> Result<Self> {
        let (client, mut connection) = host.demands.log_in(open(host).await?, config).await?;

        let failure = Arc::new(Mutex::new(None));
        let noted = Arc::clone(&failure);
        let task = tokio::spawn(async move {
            // The cause is stored before `connection` is dropped. Dropping it fails the statements
            // in progress, which then look for the cause.
            let ended = (&mut connection).await;
            *lock(&noted) = ended.err();
        });
        Ok(Self { client, task: Task(task), failure })
    }

    pub(in crate::engine) fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Closes the connection gracefully. Once its client is dropped, the driver reads the
    /// outstanding answers and then ends the session.
    pub(in crate::engine) async fn close_when_answered(self) {
        let Self { client, mut task, .. } = self;
        drop(client);
        drop((&mut task.0).await);
    }

    /// Sends the statements, and appends the rows of each to `answers`. If the server ends a
    /// statement at one of its time limits, or a guard fails, the remaining answers are still read,
    /// so that the connection can be used again.
    pub(in crate::engine) async fn fetch(
        &self,
        statements: &[Statement<'_>],
        answers: &mut Vec<Vec<Row>>,
    ) -> Result<()> {
        // Polling a statement's future for the first time sends the statement. If one cannot be
        // sent, no later one may follow, because the server would otherwise commit without it.
        let mut sent = Vec::with_capacity(statements.len());
        for statement in statements {
            let mut answer = Box::pin(self.fetch_one(statement));
            let early = poll_once(answer.as_mut()).await;
            let has_failed = matches!(early, Poll::Ready(Err(_)));
            sent.push((early, answer));
            if has_failed {
                break;
            }
        }

        let mut aborted = None;
        for (early, answer) in sent {
            let rows = match early {
                Poll::Ready(rows) => rows,
                Poll::Pending => answer.await,
            };
            match rows {
                Err(error) if error.is_disconnection() => return Err(error),
                // The transaction is aborted, so the server refuses the rest at once.
                _ if aborted.is_some() => {}
                Ok(rows) => answers.push(rows),
                Err(error) if error.is_server_timeout() || error.is_failed_guard() => {
                    aborted = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        aborted.map_or(Ok(()), Err)
    }

    async fn fetch_one(&self, statement: &Statement<'_>) -> Result<Vec<Row>> {
        let rows = if statement.kind == Kind::Script {
            self.client.batch_execute(&statement.sql).await.map(|()| Vec::new())
        } else {
            let parameters = Vec::from_iter(statement.values.iter().map(parameter));
            self.client.query_typed(&statement.sql, &parameters).await
        };
        let rows = rows.map_err(|error| self.explain(error))?;
        Ok(rows.into_iter().map(Row::Postgres).collect())
    }

    fn explain(&self, error: tokio_postgres::Error) -> Error {
        let cause = lock(&self.failure).take_if(|_| error.is_closed());
        cause.unwrap_or(error).into()
    }
}

async fn poll_once<F: Future>(mut future: Pin<&mut F>) -> Poll<F::Output> {
    std::future::poll_fn(|context| Poll::Ready(future.as_mut().poll(context))).await
}

fn parameter<'a>(value: &'a Value<'_>) -> (&'a (dyn ToSql + Sync), Type) {
    match value {
        Value::Text(text) => (text, Type::TEXT),
        Value::Integer(integer) => (integer, Type::INT8),
        Value::Bytes(bytes) => (bytes, Type::BYTEA),
    }
}
