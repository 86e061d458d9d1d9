//! HTTP/1.1 on one connection.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use casemate_aws_wire::limits::HEADER_BYTES;
use casemate_aws_wire::{Code, Error};
use http::{HeaderValue, StatusCode, header};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::Result;

/// How long requests in progress may take when their connection is to be closed.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The content type of Prometheus metrics.
pub const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A request whose body is not yet read.
pub type Request = http::Request<Incoming>;
/// A complete response.
pub type Response = http::Response<Full<Bytes>>;

/// Builds a response.
pub fn response(status: u16, content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() =
        StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Reads a body. One that is larger than `bytes_max` fails at once, with status 413.
pub async fn read_body(body: Incoming, bytes_max: usize) -> casemate_aws_wire::Result<Bytes> {
    let too_large = || {
        let message = format!("The request body is larger than {bytes_max} bytes.");
        Error::new(Code::RequestEntityTooLargeException, message).with_status(413)
    };
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large());
    }
    match Limited::new(body, bytes_max).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(too_large()),
        Err(error) => Err(Error::serialization(error.to_string())),
    }
}

/// When a connection ends.
pub struct Connection {
    /// Whether it carries more than one request.
    pub keep_alive: bool,
    /// It is closed when no request begins during one whole interval.
    pub idle_interval: Duration,
    /// It is closed when this changes.
    pub stop: watch::Receiver<()>,
}

impl Connection {
    /// Answers requests until the connection ends.
    pub async fn serve<F: Future<Output = Response>>(
        mut self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        answer: impl Fn(Request) -> F,
    ) -> Result<()> {
        let (answer, used) = (&answer, &AtomicBool::new(false));
        let service = hyper::service::service_fn(|request| async move {
            used.store(true, Ordering::Relaxed);
            Ok::<_, Infallible>(answer(request).await)
        });
        // With `half_close`, a client that hangs up does not cancel its call halfway.
        let connection = http1::Builder::new()
            .half_close(true)
            // As AWS spells them. libmongocrypt compares `Content-Length` case-sensitively.
            .title_case_headers(true)
            .keep_alive(self.keep_alive)
            .max_buf_size(HEADER_BYTES)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        loop {
            tokio::select! {
                served = &mut connection => return Ok(served?),
                () = sleep(self.idle_interval) => if !used.swap(false, Ordering::Relaxed) { break },
                _ = self.stop.changed() => break,
            }
        }
        connection.as_mut().graceful_shutdown();
        Ok(timeout(DRAIN_TIMEOUT, connection).await??)
    }
}
