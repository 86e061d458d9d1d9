//! `/livez`, `/readyz`, `/healthz` and `/metrics`. They need no credentials, and wait for nothing.

use std::time::Duration;

use casemate_service::Result;
use casemate_service::http::{Connection, OPEN_METRICS, Request, Response, response};
use http::Method;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::gateway::Gateway;

const IDLE_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn serve(
    gateway: &Gateway,
    stream: &mut TcpStream,
    stop: watch::Receiver<()>,
) -> Result<()> {
    let connection = Connection { keep_alive: false, idle_interval: IDLE_INTERVAL, stop };
    connection.serve(stream, |request| std::future::ready(answer(gateway, &request))).await
}

fn answer(gateway: &Gateway, request: &Request) -> Response {
    let reply = |passed: bool, problems: &[&str]| {
        let status = if problems.is_empty() { "ok".to_owned() } else { problems.join(" ") };
        let body = format!("{}\n", json!({ "status": status }));
        response(if passed { 200 } else { 503 }, "application/json", body)
    };
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        return response(405, "text/plain", "Method not allowed\n");
    }
    match request.uri().path() {
        "/livez" => reply(true, &[]),
        "/readyz" => {
            let health = gateway.health();
            reply(health.is_ready(), &health.problems())
        }
        "/healthz" => {
            let problems = gateway.health().problems();
            reply(problems.is_empty(), &problems)
        }
        "/metrics" => match gateway.metrics.render(&gateway.health()) {
            Ok(text) => response(200, OPEN_METRICS, text),
            Err(error) => response(500, "text/plain", error.to_string()),
        },
        _ => response(404, "text/plain", "Not found\n"),
    }
}
