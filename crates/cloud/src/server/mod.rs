//! The HTTP front end.

mod api;
mod console;
pub(crate) mod listener;
mod metrics;
mod probes;
pub(crate) mod router;
pub(crate) mod tls;

use casemate_iam::Origin;
use casemate_service::http::{Request, Response, response};

/// Puts the id that the client receives into each line that the request logs, at any level.
fn request_span(origin: &Origin<'_>) -> tracing::Span {
    tracing::error_span!("request", request_id = %origin.request_id)
}
