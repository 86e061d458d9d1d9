//! One connection to PostgreSQL, which sends a statement without waiting for the previous answer.
//!
//! No statement stays prepared. Each therefore takes one round trip from its first use, also through
//! a pooler, and is planned for the present size of its table.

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

/// Dropping it closes the socket, also in the middle of a statement.
pub(in crate::engine) struct Client {
    client: tokio_postgres::Client,
    task: Task,
    /// Why the connection has ended. A statement learns only that it has.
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
            // The statements in progress fail when `connection` is dropped, which is after this.
            let ended = (&mut connection).await;
            *lock(&noted) = ended.err();
        });
        Ok(Self { client, task: Task(task), failure })
    }

    /// Without its client, the driver reads the outstanding answers and then ends the session.
    pub(in crate::engine) async fn close_when_answered(self) {
        let Self { client, mut task, .. } = self;
        drop(client);
        drop((&mut task.0).await);
    }

    /// After a statement that the server has ended at one of its time limits, no answer is outstanding,
    /// and the connection can be used again.
    pub(in crate::engine) async fn fetch(
        &self,
        statements: &[Statement<'_>],
        answers: &mut Vec<Vec<Row>>,
    ) -> Result<()> {
        // The first poll sends a statement. Nothing may follow one that could not be sent, because
        // the server would commit without it.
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

        let mut expired = None;
        for (early, answer) in sent {
            let rows = match early {
                Poll::Ready(rows) => rows,
                Poll::Pending => answer.await,
            };
            match rows {
                Err(error) if error.is_disconnection() => return Err(error),
                // The transaction is aborted, so the server refuses the rest at once.
                _ if expired.is_some() => {}
                Ok(rows) => answers.push(rows),
                Err(error) if error.is_server_timeout() => expired = Some(error),
                Err(error) => return Err(error),
            }
        }
        expired.map_or(Ok(()), Err)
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
