//! Routes each request to the health endpoints, the console or the AWS APIs.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::sigv4::normalized_path;
use casemate_console::Console;
use casemate_iam::Gateway;
use casemate_installation::Backend;
use casemate_installation::error::Result;
use casemate_monitor::Monitor;
use http::Method;
use tokio::sync::SetOnce;

use super::api::{self, Api};
use super::metrics::Metrics;
use super::{Request, Response, console, probes, response};

/// How long a call waits for a front end that is starting.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const RESET_PATH: &str = "/_casemate/reset";

/// Answers the requests for [`RESET_PATH`]. Only `dev run` installs such a handler.
pub(crate) type ResetHandler =
    Box<dyn Fn(Request) -> Pin<Box<dyn Future<Output = Response> + Send>> + Send + Sync>;

pub(crate) struct Router {
    monitor: Arc<Monitor>,
    metrics: Arc<Metrics>,
    current_check: probes::CurrentCheck,
    handlers: SetOnce<(Api, Console, Option<ResetHandler>)>,
}

impl Router {
    /// Creates a router that answers only the health endpoints until [`Self::admit_calls`] is
    /// called.
    pub(crate) fn new(monitor: &Arc<Monitor>) -> Self {
        let metrics = Arc::new(Metrics::new(Arc::clone(monitor)));
        let current_check = probes::CurrentCheck::default();
        Self { monitor: Arc::clone(monitor), metrics, current_check, handlers: SetOnce::new() }
    }

    pub(crate) fn admit_calls(
        &self,
        backend: &Backend,
        gateway: &Arc<Gateway>,
        reset: Option<ResetHandler>,
    ) -> Result<()> {
        let api = Api::new(
            backend,
            Arc::clone(gateway),
            Arc::clone(&self.metrics),
            Arc::clone(&self.monitor),
        );
        let console = console::start(backend, Arc::clone(gateway), Arc::clone(&self.metrics))?;
        self.handlers
            .set((api, console, reset))
            .ok()
            .ok_or_else(|| "calls are admitted already".into())
    }

    /// Whether connections should be closed, so that clients reconnect and their balancer can
    /// choose another front end.
    pub(super) fn sheds_clients(&self) -> bool {
        !self.current_check.passes(&self.monitor)
    }

    /// Answers a request on a connection beyond the limit. Only the health endpoints work there, so
    /// that a busy front end is not mistaken for a dead one.
    pub(super) fn route_probe(&self, request: Request) -> Response {
        probes::answer(&request, &self.monitor, &self.metrics).unwrap_or_else(|| {
            self.monitor.reads.count(503);
            api::unavailable(request, "The service has too many connections.")
        })
    }

    pub(super) async fn route(&self, request: Request, peer: IpAddr, secure: bool) -> Response {
        if let Some(response) = probes::answer(&request, &self.monitor, &self.metrics) {
            return response;
        }

        if !self.handlers.initialized() {
            drop(Box::pin(tokio::time::timeout(START_TIMEOUT, self.handlers.wait())).await);
        }
        let Some((api, console, reset)) = self.handlers.get() else {
            return api::unavailable(request, "The service is starting.");
        };

        match (request.method(), request.uri().path()) {
            (&Method::GET, "/") if console::is_from_browser(&request) => console::redirect(),
            (&Method::GET | &Method::POST, path)
                if normalized_path(path) == "/" || path.starts_with("/service/") =>
            {
                api.handle(request, peer, secure).await
            }
            (_, path) if path == "/console" || path.starts_with("/console/") => {
                Box::pin(console::handle(console, request, peer, secure)).await
            }
            (_, RESET_PATH) if let Some(reset) = reset => reset(request).await,
            _ => response(404, "text/plain", "Not found\n"),
        }
    }
}
