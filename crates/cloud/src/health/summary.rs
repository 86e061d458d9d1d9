//! An observation and its findings as text for a person.

use std::time::Duration;

use casemate_control_plane::Remedy;
use casemate_control_plane::driver::HostState;
use casemate_control_plane::sealed_credentials::Sealing;
use casemate_kms::KeyCheck;

use super::findings::{Finding, Severity};
use super::observation::{Backup, Observation, Phase, Stream};
use super::{caches, headline, network};
use crate::shell::Shell;

pub(super) fn duration(seconds: i64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7200 => format!("{} minutes", seconds / 60),
        7200..172_800 => format!("{} hours", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

pub(super) fn behind(lag_seconds: f64) -> String {
    let seconds = Duration::try_from_secs_f64(lag_seconds)
        .ok()
        .and_then(|lag| lag.as_secs().try_into().ok());
    seconds
        .map_or_else(|| "not confirmed".into(), |seconds| format!("{} behind", duration(seconds)))
}

pub(super) fn size(bytes: u64) -> String {
    match bytes >> 20 {
        0 => format!("{} KiB", bytes >> 10),
        mebibytes @ 1..10_240 => format!("{mebibytes} MiB"),
        _ => format!("{} GiB", bytes >> 30),
    }
}

fn check_rows(seen: &Observation, row: &mut impl FnMut(&str, String)) {
    let Some(checks) = &seen.checks else { return };
    let ago = |time| checks.age(time).map_or_else(|| "never".into(), |it| duration(it) + " ago");
    let KeyCheck { completed, materials, acknowledged, .. } = checks.keys;
    let known = (acknowledged > 0).then(|| format!(", {acknowledged} acknowledged differences"));
    row(
        "keys checked",
        format!("{}; {materials} materials{}", ago(completed), known.unwrap_or_default()),
    );
    let Some(Backup { read_back, .. }) = &seen.backup else { return };
    row("backup read back", ago(read_back.completed));
    if let Some((time, damage)) = &read_back.damage {
        row("last damage", format!("{}; {damage}", ago(Some(*time))));
    }
    row("last drill", ago(checks.last_drill));
}

/// This is no finding, because the encryption of a disk cannot always be seen from here.
fn credentials(seen: &Observation) -> Option<&'static str> {
    Some(match seen.credentials_sealing? {
        Sealing::Sealed => "sealed by the TPM",
        _ if seen.credentials_beside_hsms => {
            "on the HSMs' disk and not sealed, so its theft reveals keys unless encrypted"
        }
        _ => "not sealed, so the theft of this disk and an HSM's reveals keys unless encrypted",
    })
}

fn rows(seen: &Observation) -> Vec<(String, String)> {
    let mut rows = vec![("PART".into(), "STATE".into())];
    let mut row = |name: &str, text: String| rows.push((name.to_owned(), text));
    let running = format!("version {}, up for {}", seen.version, duration(seen.age(seen.started)));
    row(
        "front end",
        match seen.phase {
            Phase::NotRunning => "not running".into(),
            Phase::WaitingForDatabase | Phase::WaitingForSetUp => format!("starting; {running}"),
            Phase::Serving => format!("serving; {running}"),
        },
    );
    for (name, other) in seen.front_ends.iter().filter(|(name, _)| **name != seen.front_end) {
        row(
            "other front end",
            format!("{name}, version {}", other.version.as_deref().unwrap_or("unknown")),
        );
    }
    let database = &seen.database;
    let works = database.open && database.failure.is_none() && !database.too_stale;
    row("database", format!("{} {}", if works { "ok" } else { "failing" }, database.server));
    if let Some(text) = caches::describe(seen) {
        row("caches", text);
    }
    for (name, cluster) in &seen.service_clusters {
        if let Some(members) = &cluster.members {
            row(name, format!("{} of {} HSMs healthy", members.healthy, members.wanted));
        }
    }
    if let Some(reconciler) = &seen.reconciler {
        let holder = reconciler.holder.as_ref();
        row("reconciler", holder.map_or_else(|| "not running".into(), |it| format!("on {it}")));
        let counts = seen.clusters.iter().map(|(state, count)| format!("{count} {state}"));
        let counts = counts.reduce(|all, next| format!("{all}, {next}"));
        row("customers' clusters", counts.unwrap_or_else(|| "none".into()));
    }
    if let Some(hosts) = &seen.hosts {
        let counts = HostState::ALL.into_iter().filter_map(|state| {
            let count = hosts.iter().filter(|host| host.state == state).count();
            (count > 0 || state == HostState::Free).then(|| format!("{count} {}", state.name()))
        });
        row("pool", counts.collect::<Vec<_>>().join(", "));
    }
    network::rows(seen, &mut row);
    let lag = |backup: &Backup| backup.streams.values().map(Stream::lag).fold(0.0, f64::max);
    row("backup", seen.backup.as_ref().map(lag).map_or_else(|| "not configured".into(), behind));
    if seen.is_copy {
        row("staging copy", "ignores `[backup]`, `[trail]` and `xks_endpoints`".into());
    }
    check_rows(seen, &mut row);
    if let Some(events) = &seen.events {
        let shipped = match (events.ships, events.archive.unshipped_since) {
            (false, _) => "not shipped".into(),
            (true, None) => "all shipped".into(),
            (true, Some(since)) => format!("unshipped for {}", duration(seen.age(since))),
        };
        row("events", format!("{} compressed, {shipped}", size(events.archive.bytes)));
    }
    for (name, disk) in &seen.disks {
        row(&format!("{name} disk"), format!("{} free of {}", size(disk.free), size(disk.size)));
    }
    credentials(seen).inspect(|text| row("credentials", (*text).into()));
    for (name, expires) in &seen.certificates {
        let left = (expires - seen.time).max(0);
        row(&format!("{name} certificate"), format!("valid for {}", duration(left)));
    }
    rows
}

/// The lines that carry out one step. The action has the steps that are no commands.
fn step_lines(step: &Remedy, seen: &Observation, shell: &Shell) -> Vec<String> {
    let run = |command: &str| format!("Run: {}", shell.command(command));
    let verb = match step {
        Remedy::Run { .. } => return vec![run(&step.to_string())],
        Remedy::AskCustomer { .. } => return vec![format!("The owner runs: {step}")],
        Remedy::StopFrontEnds => "stop",
        Remedy::StartFrontEnds => "start",
        _ => return Vec::new(),
    };
    if !shell.has_unit {
        return vec![format!("Do: {step}")];
    }
    let mut lines = vec![run(&format!("systemctl {verb} casemate-cloud"))];
    if seen.phase != Phase::NotRunning && seen.front_ends.len() > 1 {
        lines.push(format!("Do: {verb} the other front ends too"));
    }
    lines
}

/// A finding, with those that follow from it.
struct Fault<'a> {
    finding: &'a Finding,
    effects: Vec<&'a Finding>,
}

impl Fault<'_> {
    fn severity(&self) -> Severity {
        self.effects.iter().map(|it| it.severity).fold(self.finding.severity, Severity::min)
    }

    fn text(&self, seen: &Observation, shell: &Shell) -> String {
        let Finding { summary, cause, action, remedy, choices, .. } = self.finding;
        let severity = match self.severity() {
            Severity::Unavailable => "UNAVAILABLE",
            Severity::Degraded => "DEGRADED",
            Severity::Critical => "CRITICAL",
            Severity::Warning => "WARNING",
        };
        let mut lines = vec![format!("{severity}: {summary}")];
        lines.extend(cause.iter().map(|cause| format!("Cause: {}", shell.complete(cause))));
        lines.extend(self.effects.iter().map(|it| format!("Effect: {}", it.summary)));
        lines.push(format!("Action: {}", shell.complete(action)));
        lines.extend(remedy.iter().flat_map(|step| step_lines(step, seen, shell)));
        let others = choices.iter().filter(|it| !remedy.contains(it));
        lines.extend(others.map(|it| format!("Choice: {}", shell.command(&it.to_string()))));
        format!("\n{}\n", lines.join("\n  "))
    }
}

/// The most severe come first, and among those the ones with effects.
fn faults(findings: &[Finding]) -> Vec<Fault<'_>> {
    let own = findings.iter().filter(|it| it.follows_from.is_none());
    let mut faults = Vec::from_iter(own.map(|finding| {
        let follows = |it: &&Finding| it.follows_from.as_ref() == Some(&finding.summary);
        Fault { finding, effects: findings.iter().filter(follows).collect() }
    }));
    // What stops calls stays in the order in which it must be repaired.
    faults.sort_by_key(|it| {
        let severity = it.severity();
        (severity, severity != Severity::Unavailable && it.effects.is_empty())
    });
    faults
}

pub(crate) fn text(seen: &Observation, findings: &[Finding], shell: &Shell) -> String {
    let faults = faults(findings);
    let headline = headline::text(seen, findings, faults.first().map(|it| it.finding));
    let rows = rows(seen).into_iter().map(|(name, text)| format!("{name:22} {}\n", text.trim()));
    let faults = faults.iter().map(|it| it.text(seen, shell));
    [shell.complete(&headline) + "\n\n"].into_iter().chain(rows).chain(faults).collect()
}
