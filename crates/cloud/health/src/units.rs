//! Formats durations and sizes for the text of `status`.

use std::time::Duration;

pub(crate) fn duration(seconds: i64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7200 => format!("{} minutes", seconds / 60),
        7200..172_800 => format!("{} hours", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

pub(crate) fn behind(lag_seconds: f64) -> String {
    let seconds = Duration::try_from_secs_f64(lag_seconds)
        .ok()
        .and_then(|lag| lag.as_secs().try_into().ok());
    seconds
        .map_or_else(|| "not confirmed".into(), |seconds| format!("{} behind", duration(seconds)))
}

pub(crate) fn size(bytes: u64) -> String {
    match bytes >> 20 {
        0 => format!("{} KiB", bytes >> 10),
        mebibytes @ 1..10_240 => format!("{mebibytes} MiB"),
        _ => format!("{} GiB", bytes >> 30),
    }
}
