//! The registry of Prometheus metrics, with the counts and durations of API requests. No label
//! names a tenant or contains text from a client.

use std::sync::Arc;
use std::time::Duration;

use casemate_monitor::Monitor;
use casemate_monitor::gauges::Gauges;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

type Label = (&'static str, &'static str);

pub(super) struct Metrics {
    registry: Registry,
    requests: Family<[Label; 2], Counter>,
    durations: Family<[Label; 1], Histogram>,
}

impl Metrics {
    pub(super) fn new(monitor: Arc<Monitor>) -> Self {
        let mut metrics = Self {
            registry: Registry::with_prefix("casemate_cloud"),
            requests: Family::default(),
            durations: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(0.0001, 4.0, 9))
            }),
        };

        let Self { registry, requests, durations } = &mut metrics;
        registry.register("requests", "API requests by service and result", requests.clone());
        registry.register("request_duration_seconds", "Time to answer", durations.clone());
        registry.register_collector(Box::new(Gauges(monitor)));
        metrics
    }

    pub(super) fn observe(&self, service: &'static str, code: &'static str, duration: Duration) {
        self.requests.get_or_create(&[("service", service), ("code", code)]).inc();
        self.durations.get_or_create(&[("service", service)]).observe(duration.as_secs_f64());
    }

    pub(super) fn render(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry).map(|()| text)
    }
}
