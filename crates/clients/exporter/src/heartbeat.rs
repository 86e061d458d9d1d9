//! The lag of a continuous backup, from the file of `casemate cluster backup --heartbeat`.

use std::path::Path;
use std::time::SystemTime;

/// The backup holds every write that is older than this. Infinite if that is unknown.
pub(crate) fn lag_seconds(path: &Path) -> f64 {
    match path.metadata().and_then(|file| file.modified()) {
        Ok(heartbeat) => age_seconds(heartbeat, SystemTime::now()),
        Err(error) => {
            tracing::warn!(%error, path = %path.display(), "cannot read the backup's heartbeat");
            f64::INFINITY
        }
    }
}

/// A time in the future means that the clock was set back, and must not hide a stopped backup.
fn age_seconds(heartbeat: SystemTime, now: SystemTime) -> f64 {
    now.duration_since(heartbeat).map_or(f64::INFINITY, |age| age.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::age_seconds;

    #[test]
    fn only_a_heartbeat_in_the_past_has_an_age() {
        let later = UNIX_EPOCH + Duration::from_secs(90);
        assert_eq!(age_seconds(UNIX_EPOCH, later), 90.0);
        assert_eq!(age_seconds(later, UNIX_EPOCH), f64::INFINITY);
    }
}
