//! SIGKILL under load, at random times and at every crash point.
//!
//! `CASEMATE_KILLS` sets the number of random kills (140), and `CASEMATE_KILLS_PER_POINT` the number at each crash point (6).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use casemate_client::Client;
use casemate_cluster::testing::{CREATION_POINTS, POINTS};
use casemate_tests::{Build, Cluster};

use crate::faults::daemon::{Fixture, TIMEOUT};
use crate::faults::relay::{Mode, Relay};
use crate::faults::workload::{CheckCounts, Workload};

const THREADS: usize = 4;

fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// A xorshift generator. The seed comes from `CASEMATE_SEED` or the clock, and is printed.
struct Random(u64);

impl Random {
    fn new() -> Self {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
        let seed = env_number("CASEMATE_SEED", u64::from(now.subsec_nanos()));
        println!("CASEMATE_SEED={seed}");
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 33) % limit
    }
}

struct Kills {
    fixture: Fixture,
    workload: Workload,
    checker: Client,
    /// The workload's only route to the HSM, closed during a check.
    relay: Relay,
    totals: CheckCounts,
    checks: usize,
}

impl Kills {
    fn start() -> Self {
        let fixture = Fixture::new();
        let mut daemon = fixture.start(Build::Plain, &[]);
        let relay = Relay::start(&fixture.cluster);
        let load = fixture.user_at(Some(relay.address()), TIMEOUT);
        let workload = Workload::start("load", load, THREADS);
        let checker = fixture.user(TIMEOUT);
        daemon.kill();
        Self { fixture, workload, checker, relay, totals: CheckCounts::default(), checks: 0 }
    }

    /// Starts the daemon and checks it against the history, before the workload can reach it.
    fn check(&mut self, case: &str) {
        self.relay.set(Mode::Refuse);
        let mut daemon = self.fixture.start(Build::Plain, &[]);
        let checked = self.workload.check(&self.checker);
        let checked = checked.unwrap_or_else(|violations| panic!("after {case}: {violations:#?}"));
        self.totals.objects += checked.objects;
        self.totals.deleted += checked.deleted;
        self.totals.used += checked.used;
        self.checks += 1;
        self.relay.set(Mode::Pass);
        // Let the retries of the in-flight writes complete, then kill this daemon too.
        let before = self.workload.acknowledged();
        let start = Instant::now();
        while self.workload.acknowledged() < before + 4 {
            assert!(
                start.elapsed() < TIMEOUT,
                "the workload did not resume: {:?}",
                self.workload.failed()
            );
            std::thread::sleep(Duration::from_millis(1));
        }
        daemon.kill();
    }

    fn finish(mut self) {
        let _daemon = self.fixture.start(Build::Plain, &[]);
        self.workload.finish();
        let failed = self.workload.failed();
        assert!(failed.is_empty(), "the application saw {failed:?}");
        let last = self.workload.check(&self.checker).unwrap();
        println!(
            "{} writes were acknowledged; {} checks covered {} keys, {} deletions and {} uses of keys; at the end {last:?}",
            self.workload.acknowledged(),
            self.checks,
            self.totals.objects,
            self.totals.deleted,
            self.totals.used
        );
        assert!(
            self.workload.acknowledged() > 200 && self.totals.objects > 1_000,
            "the load was too small"
        );
    }
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn kills_at_random_times_lose_no_acknowledged_write() {
    let mut random = Random::new();
    let mut kills = Kills::start();
    let count = env_number("CASEMATE_KILLS", 140);
    for kill in 0..count {
        // A quarter of the kills may hit the startup; the rest hit a serving daemon.
        let mut daemon = kills.fixture.spawn(Build::Plain, &[]);
        if kill % 4 != 0 {
            kills.fixture.wait_until_serving(&mut daemon);
        }
        std::thread::sleep(Duration::from_micros(random.below(120_000)));
        daemon.kill();
        if kill % 4 == 3 || kill + 1 == count {
            kills.check("a kill at a random moment");
        }
    }
    println!("{} kills at random moments", count + u64::try_from(kills.checks).unwrap());
    kills.finish();
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn kills_at_every_crash_point_lose_no_acknowledged_write() {
    let mut random = Random::new();
    let mut kills = Kills::start();
    let mut hits: BTreeMap<&str, u64> = POINTS.iter().map(|point| (*point, 0)).collect();
    for round in 0..env_number("CASEMATE_KILLS_PER_POINT", 6) {
        for point in POINTS {
            // A point may first be reached during startup, and later under load. Segment and snapshot points are reached rarely.
            let frequent = !point.starts_with("se") && !point.starts_with("sn");
            let pass = if frequent { 1 + random.below(60) } else { 1 + round % 2 };
            let kill_point = format!("{point}:{pass}");
            let mut daemon =
                kills.fixture.spawn(Build::Testing, &[("CASEMATE_KILL_POINT", &kill_point)]);
            assert!(
                daemon.was_killed_within(TIMEOUT),
                "{kill_point} was not reached: {}",
                daemon.log()
            );
            *hits.entry(point).or_default() += 1;
            kills.check(&kill_point);
        }
    }
    for (point, hit) in &hits {
        println!("{hit:3} kills at {point}");
    }
    assert!(hits.values().all(|hit| *hit > 0), "{hits:?}");
    kills.finish();
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn cluster_creation_that_is_killed_completes_or_restarts() {
    for point in CREATION_POINTS {
        // Activation reaches the `secrets-…` points a second time.
        for pass in if point.starts_with("secrets") { 1..=2 } else { 1..=1 } {
            let kill_point = format!("{point}:{pass}");
            let mut cluster = Cluster::empty(Build::Testing).unwrap();
            cluster.set_environment("CASEMATE_KILL_POINT", &kill_point);
            let failed = cluster.up(&[]).unwrap_err().to_string();
            cluster.unset_environment("CASEMATE_KILL_POINT");
            // With the same configuration, the daemon must now become ready and leave no partial state.
            let start = Instant::now();
            let directory = cluster.path().join("hsm-1");
            let mut daemon = crate::faults::daemon::Daemon::spawn(&directory, Build::Plain, &[]);
            while !daemon.log().contains("ready") {
                assert!(
                    daemon.exit_status().is_none(),
                    "{kill_point} ({failed}): {}",
                    daemon.log()
                );
                assert!(start.elapsed() < TIMEOUT, "{kill_point}: {}", daemon.log());
                std::thread::sleep(Duration::from_millis(5));
            }
            daemon.stop();
            assert!(cluster.data().join("module.sealed").exists(), "{kill_point}");
            assert!(!cluster.data().join("module.creating").exists(), "{kill_point}");
        }
    }
}

/// Control: the checker detects a daemon that acknowledges a write before it is on disk.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn checker_detects_early_acknowledgement() {
    let fixture = Fixture::new();
    let relay = Relay::start(&fixture.cluster);
    let mut random = Random::new();
    let mut found = Vec::new();
    for round in 1..=10 {
        let pass = format!("before-append:{}", 20 + random.below(20));
        let injected =
            [("CASEMATE_ACKNOWLEDGE_EARLY", "1"), ("CASEMATE_KILL_POINT", pass.as_str())];
        let mut daemon = fixture.start(Build::Testing, &injected);
        let load = fixture.user_at(Some(relay.address()), TIMEOUT);
        let workload = Workload::start(&format!("round-{round}"), load, THREADS);
        assert!(daemon.was_killed_within(TIMEOUT), "{}", daemon.log());
        relay.set(Mode::Refuse);
        let _daemon = fixture.start(Build::Plain, &[]);
        let checked = workload.check(&fixture.user(TIMEOUT));
        relay.set(Mode::Pass);
        if let Err(violations) = checked {
            println!("found by kill {round}: {violations:?}");
            found = violations;
            break;
        }
    }
    assert!(
        found.iter().any(|violations| violations.contains("acknowledged")),
        "the injected bug was not detected: {found:?}"
    );
}
