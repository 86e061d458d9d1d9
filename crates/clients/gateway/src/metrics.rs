//! Prometheus metrics. No label holds a client's text.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use crate::health::Health;

/// One bound is AWS's timeout.
const BUCKET_SECONDS: [f64; 9] = [0.0005, 0.002, 0.01, 0.05, 0.1, 0.25, 1.0, 5.0, 30.0];

type Label = (&'static str, &'static str);

pub(crate) struct Metrics {
    registry: Registry,
    requests: Family<[Label; 3], Counter>,
    durations: Family<[Label; 1], Histogram>,
    connections: Family<[Label; 1], Gauge>,
    refused: Family<[Label; 1], Counter>,
    expiries: Family<[Label; 1], Gauge>,
    healthy: Gauge,
    ready: Gauge,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let mut metrics = Self {
            registry: Registry::with_prefix("casemate_gateway"),
            requests: Family::default(),
            durations: Family::new_with_constructor(|| Histogram::new(BUCKET_SECONDS)),
            connections: Family::default(),
            refused: Family::default(),
            expiries: Family::default(),
            healthy: Gauge::default(),
            ready: Gauge::default(),
        };
        let Self { registry, requests, durations, connections, refused, expiries, healthy, ready } =
            &mut metrics;
        registry.register("requests", "Operations by result", requests.clone());
        registry.register("request_duration_seconds", "Time to answer", durations.clone());
        registry.register("connections", "Open connections", connections.clone());
        registry.register("refused_connections", "Connections beyond the limit", refused.clone());
        let expiry = "certificate_expiry_timestamp_seconds";
        registry.register(expiry, "When the server's certificate expires", expiries.clone());
        registry.register("healthy", "Whether /healthz passes", healthy.clone());
        registry.register("ready", "Whether /readyz passes", ready.clone());
        metrics
    }

    pub(crate) fn count(
        &self,
        interface: &'static str,
        operation: &'static str,
        result: &'static str,
    ) {
        let labels = [("interface", interface), ("operation", operation), ("result", result)];
        self.requests.get_or_create(&labels).inc();
    }

    pub(crate) fn time(&self, interface: &'static str, duration: Duration) {
        self.durations.get_or_create(&[("interface", interface)]).observe(duration.as_secs_f64());
    }

    /// A listener's open and refused connections.
    pub(crate) fn connections(&self, interface: &'static str) -> (Gauge, Counter) {
        let labels = [("interface", interface)];
        (self.connections.get_or_create_owned(&labels), self.refused.get_or_create_owned(&labels))
    }

    pub(crate) fn render(&self, health: &Health) -> Result<String, std::fmt::Error> {
        self.healthy.set(health.problems().is_empty().into());
        self.ready.set(health.is_ready().into());
        for &(interface, expiry) in &health.expiries {
            self.expiries.get_or_create(&[("interface", interface)]).set(expiry.0);
        }
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry).map(|()| text)
    }
}
