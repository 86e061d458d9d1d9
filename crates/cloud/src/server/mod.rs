//! The HTTP front end.

mod api;
mod console;
pub(crate) mod listener;
mod metrics;
mod probes;
pub(crate) mod router;
pub(crate) mod tls;

use bytes::Bytes;
use casemate_iam::Origin;
use http::{HeaderValue, StatusCode, header};
use http_body_util::Full;

type Request = http::Request<hyper::body::Incoming>;
type Response = http::Response<Full<Bytes>>;

/// Puts the id that the client receives into each line that the request logs, at any level.
fn request_span(origin: &Origin<'_>) -> tracing::Span {
    tracing::error_span!("request", request_id = %origin.request_id)
}

fn response(status: u16, content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() =
        StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
