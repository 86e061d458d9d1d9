//! The overview table in the text of `status`, with one line for each part of the installation.

use casemate_control_plane::copies::format_time;
use casemate_control_plane::driver::HostState;
use casemate_kms::KeyCheck;
use casemate_secrets::Sealing;

use crate::observation::{Backup, Observation, Phase, Stream};
use crate::units::{behind, duration, size};

fn caches(seen: &Observation) -> Option<String> {
    let caches = || seen.caches.values();
    let state = if caches().any(|it| it.filling) {
        "filling"
    } else if caches().any(|it| it.overflows) {
        "incomplete"
    } else {
        "complete"
    };

    let (keys, credentials) =
        (seen.caches.get("keys")?.entries, seen.caches.get("credentials")?.entries);
    let bytes = size(caches().map(|it| it.bytes as u64).sum());
    Some(format!("{state}; {keys} keys, {credentials} credentials, about {bytes}"))
}

fn database_rows(seen: &Observation, row: &mut impl FnMut(&str, String)) {
    let database = &seen.database;
    row(
        "database",
        format!("{} {}", if database.works() { "ok" } else { "failing" }, database.server),
    );
    if let Some(standbys) = seen.standbys.as_ref().filter(|it| !it.expected.is_empty()) {
        let (count, expected) = (standbys.streaming.len(), standbys.expected.len());
        row("database standbys", format!("{count} of {expected} replicate"));
    }
    if let Some(all) = &seen.database_machines {
        let (healthy, count) = (all.healthy_etcd_members(), all.machines.len());
        row("etcd", format!("{healthy} of {count} members healthy"));
    }
}

fn network_rows(seen: &Observation, row: &mut impl FnMut(&str, String)) {
    if let Some(enforced) =
        seen.network.as_ref().map(|it| it.enforced).or(seen.security_groups_enforced)
    {
        row("security groups", if enforced { "enforced" } else { "not enforced" }.into());
    }
    for (zone, relay) in seen.network.iter().flat_map(|it| &it.relays) {
        let state = if relay.fault.is_none() && relay.links.is_empty() { "ok" } else { "failing" };
        row(
            &format!("relay in zone {zone}"),
            format!("{state}; network interfaces: {}", relay.interfaces),
        );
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
    row(
        "oldest restorable time",
        seen.restorable.oldest.map_or_else(|| "unknown".into(), format_time),
    );
}

fn credentials(seen: &Observation) -> Option<&'static str> {
    let seal = seen.secrets.as_ref().and_then(|it| it.seal.as_ref());
    Some(match seen.credentials_sealing? {
        Sealing::Sealed => match seal.map_or(Some("tpm"), |it| it.provider.as_deref()) {
            Some("tpm") => "sealed by the TPM",
            Some("tang") => "sealed by Tang servers",
            Some("passphrase") => "sealed by a passphrase",
            _ => "sealed",
        },
        _ if seen.credentials_beside_hsms => {
            "on the HSMs' disk and not sealed, so its theft reveals keys unless encrypted"
        }
        _ => "not sealed, so the theft of this disk and an HSM's reveals keys unless encrypted",
    })
}

pub(super) fn rows(seen: &Observation) -> Vec<(String, String)> {
    let mut rows = vec![("PART".into(), "STATE".into())];
    let mut row = |name: &str, text: String| rows.push((name.to_owned(), text));
    if seen.open_failure.is_some() {
        row("installation", "not opened".into());
        return rows;
    }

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

    database_rows(seen, &mut row);
    if let Some(text) = caches(seen) {
        row("caches", text);
    }

    for (name, cluster) in &seen.service_clusters {
        if let Some(members) = &cluster.members {
            let mut text = format!("{} of {} HSMs healthy", members.healthy, members.wanted);
            if cluster.objects_max > 0 {
                text += &format!("; {} of {} objects", cluster.objects, cluster.objects_max);
            }
            row(name, text);
        }
    }

    if let Some(reconciler) = &seen.reconciler {
        let holder = reconciler.holder.as_ref();
        row("reconciler", holder.map_or_else(|| "not running".into(), |it| format!("on {it}")));
        let counts = seen.clusters.iter().map(|(state, count)| format!("{count} {state}"));
        let counts = counts.reduce(|all, next| format!("{all}, {next}"));
        row("tenants' clusters", counts.unwrap_or_else(|| "none".into()));
    }

    if let Some(hosts) = &seen.hosts {
        let counts = HostState::ALL.into_iter().filter_map(|state| {
            let count = hosts.iter().filter(|host| host.state == state).count();
            (count > 0 || state == HostState::Free).then(|| format!("{count} {}", state.name()))
        });
        row("pool", counts.collect::<Vec<_>>().join(", "));

        // A silent host has no key to report, and so does not count.
        let ordinary = || hosts.iter().filter(|it| !it.attested);
        let enforcing =
            ordinary().filter(|it| it.pool_key.is_some() && it.pool_key_fault.is_none());
        let state = match seen.lacks_pool_key {
            true => "not configured".into(),
            false => format!("enforced by {} of {} hosts", enforcing.count(), ordinary().count()),
        };
        row("pool key", state);
    }

    network_rows(seen, &mut row);
    let lag = |backup: &Backup| backup.streams.values().map(Stream::lag).fold(0.0, f64::max);
    row("backup", seen.backup.as_ref().map(lag).map_or_else(|| "not configured".into(), behind));
    if seen.is_copy {
        row("staging copy", "ignores `[backup]`, `[trail]` and `xks_endpoints`".into());
    }
    check_rows(seen, &mut row);
    resource_rows(seen, &mut row);
    rows
}

fn resource_rows(seen: &Observation, row: &mut impl FnMut(&str, String)) {
    if let Some(events) = &seen.events {
        let shipped = match (events.ships, events.archive.unshipped_since) {
            (false, _) => "not shipped".into(),
            (true, None) => "all shipped".into(),
            (true, Some(since)) => format!("unshipped for {}", duration(seen.age(since))),
        };
        row("events", format!("{} compressed, {shipped}", size(events.archive.bytes)));
        let waiting = seen.queue_ages().by_name().into_iter().filter(|(_, age)| *age > 0);
        let waiting =
            waiting.map(|(name, age)| format!("{} {}", name.replace('_', " "), duration(age)));
        let waiting = waiting.reduce(|all, next| format!("{all}, {next}"));
        row("oldest queued items", waiting.unwrap_or_else(|| "none".into()));
    }

    seen.usage.lines().into_iter().for_each(|(name, text)| row(name, text));
    for (name, disk) in &seen.disks {
        row(&format!("{name} disk"), format!("{} free of {}", size(disk.free), size(disk.size)));
    }

    credentials(seen).inspect(|text| row("credentials", (*text).into()));
    for (name, expires) in &seen.certificates {
        let left = expires.seconds_since(seen.time).max(0);
        row(&format!("{name} certificate"), format!("valid for {}", duration(left)));
    }
    if let Some((name, first)) = seen.other_certificates.iter().min_by_key(|(_, it)| it.end) {
        let left = duration(first.end.seconds_since(seen.time).max(0));
        row("other certificates", format!("valid for {left}; that of {name} expires first"));
    }
}
