//! `/livez`, `/readyz`, `/healthz` and `/metrics`. They need no credentials, and wait for nothing.

use casemate_health::{Report, Severity};
use casemate_monitor::Monitor;
use casemate_service::http::OPEN_METRICS;
use http::Method;
use serde_json::{Value, json};

use super::metrics::Metrics;
use super::{Request, Response, response};

fn reply(passed: bool, body: &Value) -> Response {
    response(if passed { 200 } else { 503 }, "application/json", format!("{body}\n"))
}

/// Returns `None` for any other request.
pub(super) fn answer(request: &Request, monitor: &Monitor, metrics: &Metrics) -> Option<Response> {
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        return None;
    }
    Some(match request.uri().path() {
        "/livez" => response(200, "application/json", "{\"status\":\"ok\"}\n"),
        path @ ("/healthz" | "/readyz") => {
            let seen = monitor.observe();
            let report = Report::of(&seen);
            // Causes can name hosts and files, so only `status` shows them.
            let public =
                report.findings.iter().filter(|finding| finding.severity <= Severity::Degraded);
            let status =
                public.map(|it| it.summary.clone()).reduce(|all, it| format!("{all} {it}"));
            let passed = match path {
                "/healthz" => report.is_healthy(),
                // A front end of release 0.8 ignores the query, so one balancer serves both releases.
                _ if request.uri().query() == Some("strict") => {
                    report.is_ready(&seen) && !seen.is_cut_off
                }
                _ => report.is_ready(&seen),
            };
            let status = status.as_deref().unwrap_or("ok");
            reply(passed, &json!({ "status": status, "isolation": seen.isolation }))
        }
        "/metrics" => match metrics.render() {
            Ok(text) => response(200, OPEN_METRICS, text),
            Err(error) => response(500, "text/plain", error.to_string()),
        },
        _ => return None,
    })
}
