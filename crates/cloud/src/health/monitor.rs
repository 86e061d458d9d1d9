//! Keeps an observation current.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use casemate_aws_wire::Timestamp;
use casemate_control_plane::model::Cluster;
use casemate_control_plane::sealed_credentials::sealing;
use casemate_control_plane::{Failure, Installation};
use casemate_database::{Database, Preloader};
use casemate_events::DiskSpace;
use casemate_kms::{KeyCheck, Kms};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use super::observation::{self, Backup, Checks, Job, Members, Observation, Phase, Stream};
use super::{dependencies, outages};
use crate::announcement;
use crate::backend::Backend;
use crate::backup::last_drill;
use crate::config::{Config, DriverKind};
use crate::error::Result;
use crate::events::Events;

const POLL_PAUSE: Duration = Duration::from_secs(3);
/// Listing the daemons is a call to the Kubernetes API.
const DAEMONS_PAUSE: Duration = Duration::from_secs(60);
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// A service cluster counts as down when no probe has succeeded for this long.
const PROBE_AGE_MAX: Duration = Duration::from_secs(6);
const RECONCILER_LEASE: &str = "reconciler";

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn is_beside_hsms(config: &Config, path: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
    matches!(config.driver, DriverKind::Process | DriverKind::Netns)
        && device(path).is_some_and(|own| Some(own) == device(&config.hsms.directory))
}

/// What the polls need of a [`Backend`].
struct Sources {
    database: Database,
    installation: Arc<Installation>,
    runtime: Handle,
}

pub(crate) struct Monitor {
    /// The file, where it can be sealed.
    credentials: Option<PathBuf>,
    polled: Mutex<Observation>,
    /// Held while the service clusters are polled, so that an older result never replaces a newer one.
    polling_clusters: Mutex<()>,
    /// When each service cluster last answered KMS.
    probes: Mutex<BTreeMap<String, Option<Instant>>>,
    /// With the time when it was read, so that the lag grows while it cannot be read.
    backup: Mutex<Option<(Instant, Backup)>>,
    sources: OnceLock<Sources>,
    events: OnceLock<Arc<Events>>,
    preloader: OnceLock<Arc<Preloader>>,
    kms: OnceLock<Arc<Kms>>,
    directories: [(&'static str, PathBuf); 2],
    max_staleness: Duration,
}

impl Monitor {
    pub(crate) fn new(config: &Config, phase: Phase) -> Arc<Self> {
        let streams = [("metadata".to_owned(), Stream::default())].into();
        let backup = config
            .backup
            .as_ref()
            .map(|_| (Instant::now(), Backup { streams, ..Backup::default() }));
        let store = config.backup.as_ref().and_then(casemate_backup::StoreConfig::directory);
        let monitor = Self {
            polled: Mutex::new(Observation {
                version: env!("CARGO_PKG_VERSION").into(),
                phase,
                started: Timestamp::now().seconds(),
                credentials_beside_hsms: is_beside_hsms(config, &config.hsms.credentials_file()),
                store_beside_hsms: store.is_some_and(|it| is_beside_hsms(config, &it)),
                front_end: config.front_end_name().unwrap_or_default(),
                groups_switched_off: config
                    .pool()
                    .is_ok_and(|it| it.security_groups == Some(false)),
                is_copy: config.is_copy,
                ..Observation::default()
            }),
            credentials: (config.driver != DriverKind::Kubernetes)
                .then(|| config.hsms.credentials_file()),
            polling_clusters: Mutex::default(),
            probes: Mutex::default(),
            backup: Mutex::new(backup),
            sources: OnceLock::new(),
            events: OnceLock::new(),
            preloader: OnceLock::new(),
            kms: OnceLock::new(),
            directories: [
                ("state", config.hsms.directory.clone()),
                ("events", config.events_directory()),
            ],
            max_staleness: Duration::from_secs(config.limits.cache_staleness_seconds.get().into()),
        };
        monitor.measure_disks();
        Arc::new(monitor)
    }

    /// It never waits for I/O.
    pub(crate) fn observe(&self) -> Observation {
        let mut seen = lock(&self.polled).clone();
        seen.time = Timestamp::now().seconds();
        seen.credentials_sealing = self.credentials.as_deref().and_then(|it| sealing(it).ok());
        if let Some(sources) = self.sources.get() {
            seen.rotating_credentials = sources.installation.rotation_stage().is_some();
            let state = sources.database.state();
            seen.records.unverified = !sources.database.verifies_records();
            seen.records.refusals = state.refusals;
            seen.database = observation::Database {
                open: true,
                server: state.server,
                failure: state.failure,
                staleness_seconds: state.staleness.as_secs_f64(),
                too_stale: state.staleness > self.max_staleness,
                reconnects: state.reconnects,
                timeouts: state.timeouts,
                warnings: state.warnings,
            };
        }
        for (name, answered) in &*lock(&self.probes) {
            let serving = answered.is_some_and(|at| at.elapsed() < PROBE_AGE_MAX);
            seen.service_clusters.entry(name.clone()).or_default().serving = Some(serving);
        }
        seen.backup = lock(&self.backup).clone().map(|(read, mut backup)| {
            let lags = backup.streams.values_mut().flat_map(|stream| &mut stream.lag_seconds);
            lags.for_each(|lag| *lag += read.elapsed().as_secs_f64());
            backup
        });
        seen.caches = self.preloader.get().map(|it| it.states()).unwrap_or_default();
        seen.failing_proxies = self.kms.get().map(|it| it.failing_proxies()).unwrap_or_default();
        seen.events = self.events.get().map(|events| events.observe());
        seen
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Observation)) {
        change(&mut lock(&self.polled));
    }

    fn attach(&self, backend: &Backend) {
        self.sources.get_or_init(|| Sources {
            database: backend.database.clone(),
            installation: Arc::clone(&backend.installation),
            runtime: backend.runtime.handle().clone(),
        });
        self.update(|seen| {
            seen.isolation = backend.driver.isolation().into();
            seen.security_groups_enforced = Some(backend.driver.enforces_groups());
        });
    }

    /// A poll that fails leaves its last result, and the database's state shows the cause.
    fn poll(&self, poll: Poll) {
        if let Some(Err(error)) = self.sources.get().map(|sources| poll(self, sources)) {
            tracing::debug!(%error, "a health poll failed");
        }
    }

    /// For a command, which has no background threads.
    pub(crate) fn poll_once(&self, backend: &Backend) {
        self.attach(backend);
        for (poll, _) in POLLS {
            self.poll(poll);
        }
    }

    /// Replaces what was seen while the first service cluster was being set up.
    pub(crate) fn note_set_up(&self) {
        self.poll(poll_service_clusters);
        self.poll(poll_reconciler);
    }

    /// Starts a thread for each poll, so that one that waits delays no other.
    pub(crate) fn follow(self: &Arc<Self>, backend: &Backend, events: &Arc<Events>) -> Result<()> {
        self.attach(backend);
        self.events.get_or_init(|| Arc::clone(events));
        dependencies::follow_stores(self, backend);
        for (poll, pause) in POLLS {
            let monitor = Arc::clone(self);
            std::thread::Builder::new().name("health".into()).spawn(move || {
                loop {
                    monitor.poll(poll);
                    std::thread::sleep(pause);
                }
            })?;
        }
        Ok(())
    }

    pub(crate) fn follow_caches(&self, preloader: Arc<Preloader>) {
        self.preloader.get_or_init(|| preloader);
    }

    /// Probes the service clusters in `names`, and those that are set up later.
    pub(crate) fn follow_kms(
        self: &Arc<Self>,
        backend: &Backend,
        kms: Arc<Kms>,
        names: Vec<String>,
    ) {
        self.kms.get_or_init(|| Arc::clone(&kms));
        let (monitor, installation) = (Arc::clone(self), Arc::clone(&backend.installation));
        let (lister, runtime) = (Arc::clone(&installation), backend.runtime.handle().clone());
        let start = move |names: Vec<String>| {
            let mut probes = lock(&monitor.probes);
            for name in names {
                probes.entry(name.clone()).or_insert_with(|| {
                    let (kms, installation) = (Arc::clone(&kms), Arc::clone(&installation));
                    runtime.spawn(Arc::clone(&monitor).probe(kms, installation, name));
                    None
                });
            }
        };
        start(names);
        backend.runtime.spawn(async move {
            loop {
                tokio::time::sleep(POLL_PAUSE).await;
                let lister = Arc::clone(&lister);
                if let Ok(Ok(names)) = spawn_blocking(move || lister.service_clusters()).await {
                    start(names);
                }
            }
        });
    }

    async fn probe(self: Arc<Self>, kms: Arc<Kms>, installation: Arc<Installation>, name: String) {
        loop {
            // Callers' credentials are decrypted over a login of their own.
            let installation = Arc::clone(&installation);
            let secrets = async {
                let ready = spawn_blocking(move || installation.wait_until_ready(Duration::ZERO));
                matches!(ready.await, Ok(Ok(())))
            };
            let (keys, secrets) =
                tokio::join!(kms.probe(&name), async { name != "service-1" || secrets.await });
            lock(&self.probes).insert(name.clone(), (keys.is_ok() && secrets).then(Instant::now));
            tokio::time::sleep(PROBE_PAUSE).await;
        }
    }

    fn measure_disks(&self) {
        for (name, directory) in &self.directories {
            if let Ok(space) = DiskSpace::of(directory) {
                lock(&self.polled).disks.insert((*name).into(), space);
            }
        }
    }
}

type Poll = fn(&Monitor, &Sources) -> Result<()>;

const POLLS: [(Poll, Duration); 11] = [
    (poll_service_clusters, POLL_PAUSE),
    (poll_reconciler, POLL_PAUSE),
    (poll_records, POLL_PAUSE),
    (poll_checks, POLL_PAUSE),
    (poll_front_ends, POLL_PAUSE),
    (poll_credentials, POLL_PAUSE),
    (poll_hosts, POLL_PAUSE),
    (poll_network, POLL_PAUSE),
    (poll_backup, PROBE_PAUSE),
    (poll_daemons, DAEMONS_PAUSE),
    // It is last, so that a command sees what the other polls have refused.
    (poll_refusals, POLL_PAUSE),
];

fn poll_service_clusters(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let _polling = lock(&monitor.polling_clusters);
    let clusters = sources.installation.cluster_health()?;
    let seen = &mut *lock(&monitor.polled);
    for cluster in clusters {
        if let Some(expires) = cluster.certificate_expires {
            seen.certificates.insert(cluster.id.clone(), expires / 1000);
        }
        if let (Some(free), Some(size)) = (cluster.disk_free, cluster.disk_size) {
            seen.disks.insert(cluster.id.clone(), DiskSpace { free, size });
        }
        seen.service_clusters.entry(cluster.id).or_default().members = Some(Members {
            set_up: cluster.ready,
            has_majority: cluster.has_majority,
            wanted: cluster.hsms_wanted,
            healthy: cluster.hsms_healthy,
            cause: cluster.cause,
        });
    }
    Ok(())
}

fn poll_reconciler(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let holder = sources.runtime.block_on(sources.database.lease_holder(RECONCILER_LEASE))?;
    let jobs = sources.installation.maintenance().jobs.into_iter().map(|job| Job {
        name: job.job,
        last_pass: job.last_pass / 1000,
        blocked: job.failure.as_ref().is_some_and(Failure::is_obstacle),
        failure: job.failure.map(|failure| format!("{}: {}", failure.step, failure.message)),
    });
    let obstacles = sources.installation.obstacles()?;
    monitor.update(|seen| {
        let reconciler = seen.reconciler.get_or_insert_default();
        (reconciler.blocked, reconciler.exposed) = (obstacles.blocked, obstacles.exposed);
        reconciler.without_recipient = obstacles.without_recipient;
        (reconciler.holder, reconciler.jobs) = (holder, jobs.collect());
    });
    let deletions = sources.installation.deletion_state()?;
    monitor.update(|seen| {
        let state = seen.reconciler.get_or_insert_default();
        (state.clock_alarm, state.deletions_suspended) =
            (deletions.clock_alarm, deletions.suspended);
        (state.lost_writes, state.abandoned) = (deletions.lost_writes, deletions.abandoned);
        state.were_concurrent = deletions.were_concurrent;
    });
    Ok(())
}

fn poll_daemons(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let unknown = sources.installation.unknown_daemons()?;
    let remedy = sources.installation.remedy_for_unknown(&unknown)?;
    monitor.update(|seen| {
        let reconciler = seen.reconciler.get_or_insert_default();
        reconciler.unknown_daemons = unknown.into_iter().map(|it| it.name).collect();
        reconciler.unknown_remedy = remedy;
    });
    Ok(())
}

fn poll_front_ends(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let front_ends = sources.runtime.block_on(announcement::read(&sources.database))?;
    monitor.update(|seen| seen.front_ends = front_ends);
    Ok(())
}

fn poll_hosts(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let hosts = sources.installation.hosts()?;
    let is_pool = hosts.is_some();
    let down = Vec::from_iter(hosts.iter().flatten().filter(|it| outages::is_down(it)));
    let mut stranded =
        if down.is_empty() { Vec::new() } else { sources.installation.placements()? };
    stranded.retain(|daemon| down.iter().any(|host| host.address == daemon.address));
    monitor.update(|seen| (seen.hosts, seen.stranded) = (hosts, stranded));
    // The hosts have just named their daemons.
    if is_pool { poll_daemons(monitor, sources) } else { Ok(()) }
}

fn poll_network(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let network = sources.installation.network_report()?;
    monitor.update(|seen| seen.network = network);
    Ok(())
}

fn poll_records(monitor: &Monitor, sources: &Sources) -> Result<()> {
    monitor.measure_disks();
    let Sources { database, runtime, .. } = sources;
    let label = |state: Value| state.as_str().unwrap_or_default().to_owned();
    let (mut clusters, mut hsms) = (BTreeMap::new(), BTreeMap::new());
    for cluster in runtime.block_on(database.all::<Cluster>())? {
        *clusters.entry(label(json!(cluster.state))).or_default() += 1;
        for hsm in &cluster.hsms {
            *hsms.entry(label(json!(hsm.state))).or_default() += 1;
        }
    }
    monitor.update(|seen| (seen.clusters, seen.hsms) = (clusters, hsms));
    let recoveries = sources.installation.recoveries()?;
    monitor.update(|seen| seen.recoveries = recoveries);
    Ok(())
}

fn poll_checks(monitor: &Monitor, Sources { database, runtime, .. }: &Sources) -> Result<()> {
    let checks = Checks {
        keys: runtime.block_on(KeyCheck::read(database))?,
        last_drill: runtime.block_on(last_drill::read(database))?,
        time: runtime.block_on(database.now())?,
    };
    monitor.update(|seen| seen.checks = Some(checks));
    Ok(())
}

fn poll_credentials(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let is_needed = sources.installation.credentials_need_restart()?;
    monitor.update(|seen| seen.credentials_need_restart = is_needed);
    Ok(())
}

fn poll_refusals(monitor: &Monitor, sources: &Sources) -> Result<()> {
    let refused = sources.runtime.block_on(sources.database.refused_records())?;
    monitor.update(|seen| seen.records.refused = refused.iter().map(ToString::to_string).collect());
    Ok(())
}

fn poll_backup(monitor: &Monitor, sources: &Sources) -> Result<()> {
    if lock(&monitor.backup).is_none() {
        return Ok(());
    }
    let read = Instant::now();
    let Some(status) =
        sources.runtime.block_on(casemate_backup::Status::read(&sources.database))?
    else {
        return Ok(());
    };
    let is_retired = status.is_retired();
    let streams = status.streams.into_iter().map(|stream| {
        let lag_seconds = Some(stream.lag_seconds).filter(|lag| lag.is_finite());
        (stream.name, Stream { lag_seconds, failure: stream.error })
    });
    let mut streams: BTreeMap<_, _> = streams.collect();
    streams.entry("metadata".into()).or_default();
    let backup = Backup {
        streams,
        second_writer: status.second_writer,
        is_retired,
        read_back: status.read_back,
        failure: status.error,
    };
    *lock(&monitor.backup) = Some((read, backup));
    Ok(())
}
