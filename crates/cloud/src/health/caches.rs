//! Whether this front end could serve every key without its database.

use super::finding::{Findings, Severity};
use super::observation::Observation;
use super::summary::size;

pub(super) fn judge(seen: &Observation, found: &mut Findings) {
    for (name, cache) in seen.caches.iter().filter(|(_, cache)| cache.overflows) {
        let name = name.replace('_', " ");
        let summary =
            format!("Not all {name} fit in the cache, so some fail while the database is down.");
        let (limit, action) = if cache.entries < cache.capacity {
            (
                "`limits.preload_mib` is used up",
                "Raise `limits.preload_mib`, and restart the front end.",
            )
        } else {
            ("that is the most", "Delete those that are not needed.")
        };
        let cause = format!("{} are loaded, and {limit}", cache.entries);
        found.add(Severity::Warning, summary, Some(&cause), action);
    }
}

/// The row of `status`.
pub(super) fn describe(seen: &Observation) -> Option<String> {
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
