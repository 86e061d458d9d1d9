//! Exports an observation as Prometheus metrics. No label names a tenant or a tenant's cluster.

use std::collections::BTreeMap;
use std::fmt::Result;
use std::sync::Arc;

use casemate_control_plane::driver::HostState;
use casemate_database::CacheState;
use casemate_health::observation::{Members, Observation, is_customers};
use casemate_health::{Answer, Report};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::monitor::Monitor;

/// A Prometheus collector that takes a new observation at each scrape.
pub struct Gauges(pub Arc<Monitor>);

impl std::fmt::Debug for Gauges {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> Result {
        formatter.write_str("Gauges")
    }
}

impl Collector for Gauges {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result {
        let seen = &self.0.observe();
        let out = &mut Output(encoder);
        judgement(seen, out)?;
        keys_at_risk(seen, out)?;
        [front_end, database, caches, service_clusters, reconciler, pool, backup, checks, events]
            .into_iter()
            .try_for_each(|part| part(seen, out))
    }
}

struct Output<'a>(DescriptorEncoder<'a>);

impl Output<'_> {
    fn gauge(&mut self, name: &str, help: &str, value: impl TryInto<i64>) -> Result {
        let metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(value.try_into().unwrap_or(i64::MAX)).encode(metric)
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) -> Result {
        let metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(value).encode(metric)
    }

    /// Writes a gauge with one label, which has a sample for each of `values`.
    fn family(
        &mut self,
        (name, label): (&str, &str),
        help: &str,
        values: impl IntoIterator<Item = (impl AsRef<str>, impl TryInto<i64>)>,
    ) -> Result {
        let mut family = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        values.into_iter().try_for_each(|(key, value)| {
            let value = ConstGauge::new(value.try_into().unwrap_or(i64::MAX));
            value.encode(family.encode_family(&[(label, key.as_ref())])?)
        })
    }
}

/// Writes the metrics that come from the health report: its claims and the counts of findings.
fn judgement(seen: &Observation, out: &mut Output<'_>) -> Result {
    let report = Report::of(seen);
    out.gauge("healthy", "Whether /healthz answers 200", report.is_healthy())?;
    let claims = report.claims.iter().map(|(claim, it)| (claim.name(), it.answer == Answer::Yes));
    out.family(("claim", "claim"), "Whether the answer to a claim is yes", claims)?;

    if seen.checks.is_some() {
        let overdue = [("keys", "key_check_overdue"), ("read_back", "read_back_overdue")];
        let overdue = overdue.map(|(check, id)| (check, report.count(id)));
        out.family(("check_overdue", "check"), "Whether it should have completed again", overdue)?;
    }
    if seen.events.iter().any(|it| it.trail.is_some()) {
        let is_up = report.count("trail_behind") == 0;
        out.gauge("trail_up", "Whether events are delivered and signed in time", is_up)?;
    }

    let name = "finding";
    let help = "The number of findings of each kind";
    let mut family = out.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
    casemate_health::rows().try_for_each(|row| {
        let count = ConstGauge::new(i64::try_from(report.count(row.id)).unwrap_or(i64::MAX));
        count.encode(family.encode_family(&[("id", row.id), ("severity", row.severity.name())])?)
    })
}

fn front_end(seen: &Observation, out: &mut Output<'_>) -> Result {
    out.family(("version", "version"), "The front end's version", [(&seen.version, 1)])?;
    out.family(("clusters", "state"), "Customers' clusters by state", seen.clusters.clone())?;
    out.family(("hsms", "state"), "Customers' HSMs by state", seen.hsms.clone())?;

    let disks = || seen.disks.iter();
    out.family(
        ("disk_free_bytes", "disk"),
        "Free space",
        disks().map(|(name, it)| (name, it.free)),
    )?;
    out.family(("disk_size_bytes", "disk"), "Capacity", disks().map(|(name, it)| (name, it.size)))?;

    out.gauge("front_ends", "The running front ends", seen.front_ends.len())?;
    let differing = seen.differing_settings().len();
    out.gauge("differing_settings", "Shared settings in which they differ", differing)?;
    let authorities = seen.authorities().len();
    out.gauge("certificate_authorities", "The CAs of their API certificates", authorities)?;
    let missing = seen.missing_names.len();
    out.gauge("certificate_missing_names", "Names that the API certificate lacks", missing)?;
    let failing = seen.failing_proxies.len();
    out.gauge("xks_proxies_failing", "XKS proxies that failed their last call", failing)?;
    let rotating = seen.rotating_credentials || seen.credentials_need_restart;
    out.gauge(
        "credentials_rotating",
        "Whether a rotation of the credentials is unfinished",
        rotating,
    )?;

    let expiry = ("certificate_expiry_timestamp_seconds", "certificate");
    let others = seen.other_certificates.iter().map(|(name, it)| (name.clone(), it.end));
    out.family(
        expiry,
        "When a certificate expires",
        seen.certificates.clone().into_iter().chain(others).map(|(name, end)| (name, end.0)),
    )
}

fn database(seen: &Observation, out: &mut Output<'_>) -> Result {
    let database = &seen.database;
    out.gauge("database_up", "Whether reads and writes work", database.works())?;
    out.gauge("database_warnings", "Weaknesses of the connection", database.warnings.len())?;
    out.counter("database_reconnects", "Replacements of all connections", database.reconnects)?;
    out.counter("database_timeouts", "Statements past their deadline", database.timeouts)?;

    let records = &seen.records;
    out.gauge("database_refused_records", "Records that are not authentic", records.refused.len())?;
    out.counter("database_refusals", "Reads of such records", records.refusals)?;

    let name = "cache_staleness_seconds";
    let help = "Age of the last poll";
    let metric = out.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
    ConstGauge::new(database.staleness_seconds).encode(metric)
}

fn caches(seen: &Observation, out: &mut Output<'_>) -> Result {
    let mut each = |name, help, value: fn(&CacheState) -> usize| {
        out.family((name, "cache"), help, seen.caches.iter().map(|(name, it)| (name, value(it))))
    };
    each("cache_entries", "Records that are loaded ahead of use", |it| it.entries)?;
    each("cache_bytes", "An upper bound on their memory", |it| it.bytes)?;
    each("cache_loading", "Whether records await loading", |it| {
        (it.filling || it.updating).into()
    })?;
    each("cache_overflows", "Whether records do not fit", |it| it.overflows.into())?;
    out.gauge("cache_on_use_bytes", "The memory of what is cached on use", seen.usage.on_use_bytes)
}

fn service_clusters(seen: &Observation, out: &mut Output<'_>) -> Result {
    let clusters = || seen.service_clusters.iter();
    let serving = clusters().filter_map(|(name, it)| Some((name, it.serving?)));
    out.family(("service_cluster_up", "cluster"), "Whether KMS can use its keys", serving)?;

    let counted = || clusters().filter(|(_, it)| it.objects_max > 0);
    let objects = counted().map(|(name, it)| (name, it.objects));
    out.family(("service_cluster_objects", "cluster"), "Its objects", objects)?;
    let most = counted().map(|(name, it)| (name, it.objects_max));
    out.family(("service_cluster_objects_max", "cluster"), "Up to which KMS fills it", most)?;

    let mut members = |name, help, value: fn(&Members) -> usize| {
        let values = clusters().filter_map(|(name, it)| Some((name, value(it.members.as_ref()?))));
        out.family((name, "cluster"), help, values)
    };
    members("service_cluster_majority", "Whether it has a majority", |it| it.has_majority.into())?;
    members("service_cluster_hsms_healthy", "Its healthy HSMs", |it| it.healthy)?;
    members("service_cluster_hsms_wanted", "Its configured HSMs", |it| it.wanted)
}

fn reconciler(seen: &Observation, out: &mut Output<'_>) -> Result {
    let Some(state) = &seen.reconciler else { return Ok(()) };
    out.gauge("reconciler_running", "Whether any front end has the lease", state.holder.is_some())?;

    let failing = state.jobs.iter().filter(|job| job.failure.is_some());
    let failing = [("provider", false), ("customers", true)].map(|(owner, customers)| {
        (owner, failing.clone().filter(|job| is_customers(&job.name) == customers).count())
    });
    out.family(("reconciler_failing_jobs", "owner"), "Jobs whose last pass failed", failing)?;
    for (name, help, obstacles) in [
        ("reconciler_blocked_clusters", "Clusters that wait for the operator", &state.blocked),
        ("zone_exposed_clusters", "Clusters that would not survive a zone's loss", &state.exposed),
    ] {
        let counts = [("provider", false), ("customers", true)].map(|(owner, customers)| {
            (owner, obstacles.iter().filter(|it| is_customers(&it.cluster) == customers).count())
        });
        out.family((name, "owner"), help, counts)?;
    }

    let unprotected = state.without_recipient.len();
    out.gauge("clusters_without_backup", "Clusters that have no backup recipient", unprotected)?;
    let unreviewed = seen.recoveries.iter().filter(|it| it.needs_review).count();
    out.gauge("unreviewed_recoveries", "Restores from a copy that may lack writes", unreviewed)?;
    let age = state.jobs.iter().map(|job| seen.age(job.last_pass)).max().unwrap_or_default();
    out.gauge("reconciler_pass_age_seconds", "The longest time since a job's last pass", age)?;

    out.gauge("clock_alarm", "Whether the clock is distrusted", state.clock_alarm.is_some())?;
    let suspended = state.deletions_suspended.is_some();
    out.gauge("deletions_suspended", "Whether scheduled deletions wait", suspended)?;
    out.gauge(
        "database_lost_writes",
        "Whether lost writes await a merge",
        state.lost_writes.is_some(),
    )?;
    out.gauge(
        "abandoned_chains",
        "Lost states of clusters or credentials that await a merge",
        state.abandoned.len(),
    )?;
    out.gauge("unknown_daemons", "HSMs that the database lacks", state.unknown_daemons.len())
}

fn pool(seen: &Observation, out: &mut Output<'_>) -> Result {
    if let Some(network) = &seen.network {
        let relays = || network.relays.values();
        let faults = [
            ("hsm", network.unconfirmed.len()),
            ("relay", relays().filter(|it| it.fault.is_some()).count()),
            ("link", relays().map(|it| it.links.len()).sum()),
        ];
        out.family(
            ("pool_network_faults", "part"),
            "Relays and links that fail, and HSMs that lack their rules",
            faults,
        )?;
    }

    let Some(hosts) = &seen.hosts else { return Ok(()) };
    let count =
        |state: HostState| (state.name(), hosts.iter().filter(|it| it.state == state).count());
    out.family(("pool_hosts", "state"), "The pool's hosts by state", HostState::ALL.map(count))?;

    let mut free = BTreeMap::new();
    for host in hosts {
        let labels = (host.zone.to_string(), host.attested.to_string());
        *free.entry(labels).or_default() += i64::from(host.state == HostState::Free);
    }

    let name = "pool_free_hosts";
    let help = "The hosts that a new HSM can take";
    let mut family = out.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
    free.into_iter().try_for_each(|((zone, attested), free): (_, i64)| {
        ConstGauge::new(free)
            .encode(family.encode_family(&[("zone", zone), ("attested", attested)])?)
    })
}

fn backup(seen: &Observation, out: &mut Output<'_>) -> Result {
    out.gauge("backup_configured", "Whether there is a backup store", seen.backup.is_some())?;
    let Some(backup) = &seen.backup else { return Ok(()) };
    let second = backup.second_writer.is_some();
    out.gauge("backup_second_writer", "Whether another installation uses the store", second)?;

    if let Some(oldest) = seen.restorable.oldest {
        out.gauge(
            "backup_oldest_timestamp_seconds",
            "The oldest restorable time",
            oldest.to_seconds().0,
        )?;
    }

    let mut lags = BTreeMap::new();
    for (name, stream) in &backup.streams {
        let lag = lags.entry(if is_customers(name) { "customers" } else { name }).or_insert(0.0);
        *lag = stream.lag().max(*lag);
    }

    let name = "backup_lag_seconds";
    let help = "The store holds every older write";
    let mut family = out.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
    lags.into_iter().try_for_each(|(stream, lag)| {
        ConstGauge::new(lag).encode(family.encode_family(&[("stream", stream)])?)
    })
}

fn checks(seen: &Observation, out: &mut Output<'_>) -> Result {
    let Some(checks) = &seen.checks else { return Ok(()) };
    let read_back = seen.backup.as_ref().map(|it| &it.read_back);
    let times = [
        ("keys", checks.keys.completed),
        ("read_back", read_back.and_then(|it| it.completed)),
        ("drill", checks.last_drill),
    ];
    let ages = times.into_iter().filter_map(|(check, time)| Some((check, checks.age(time)?)));
    out.family(("check_age_seconds", "check"), "The time since a check last completed", ages)?;

    let damaged = checks.age(read_back.and_then(|it| it.damage.as_ref()).map(|(time, _)| *time));
    let failed =
        read_back.is_some_and(|it| it.failure.is_some()) || damaged.is_some_and(|it| it < 3600);
    out.gauge(
        "backup_read_back_failed",
        "Whether it fails, or found damage within an hour",
        failed,
    )?;

    let locations = || checks.keys.locations.iter();
    let missing = [("provider", true), ("customers", false)].map(|(owner, is_service)| {
        (
            owner,
            locations()
                .filter(|it| it.is_service == is_service)
                .map(|it| it.missing)
                .sum::<usize>(),
        )
    });
    out.family(("missing_key_materials", "owner"), "Materials that their cluster lacks", missing)?;
    let unknown: usize = locations().map(|it| it.unknown).sum();
    out.gauge("unknown_key_materials", "Materials without a record", unknown)
}

fn keys_at_risk(seen: &Observation, out: &mut Output<'_>) -> Result {
    let help = "Keys that wait for deletion and were called within a day";
    out.gauge("keys_called_pending_deletion", help, seen.keys_at_risk.called)?;
    let help = "Keys whose imported material expires within three days";
    out.gauge("keys_expiring", help, seen.keys_at_risk.expiring)
}

fn events(seen: &Observation, out: &mut Output<'_>) -> Result {
    let Some(events) = &seen.events else { return Ok(()) };
    let archive = &events.archive;
    out.gauge("event_log_up", "Whether events reach the disk", events.log.failure.is_none())?;
    out.gauge("event_log_bytes", "The size of the compressed events", archive.bytes)?;

    let queues = seen.queue_ages();
    let help = "How long a file has waited to be shipped";
    out.gauge("event_log_unshipped_seconds", help, queues.event_archive)?;
    out.family(
        ("queue_age_seconds", "queue"),
        "How long the oldest item has waited",
        queues.by_name(),
    )?;

    out.counter("events_dropped", "Events that the log lacks", events.log.dropped)?;
    out.counter("history_events_dropped", "Events that the history lacks", events.history_dropped)
}
