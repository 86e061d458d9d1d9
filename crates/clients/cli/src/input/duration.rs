//! Durations such as `90m`.

use std::time::Duration;

const UNITS: [(char, u64); 4] = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)];

pub(crate) fn parse(text: &str) -> Result<Duration, &'static str> {
    let seconds = UNITS.into_iter().find_map(|(unit, seconds)| {
        text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(seconds)
    });
    seconds
        .map(Duration::from_secs)
        .ok_or("expected a whole number with s, m, h or d, such as 1h")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_a_whole_number_with_a_unit() {
        for (text, seconds) in [("45s", 45), ("90m", 5_400), ("1h", 3_600), ("2d", 172_800)] {
            assert_eq!(parse(text).unwrap().as_secs(), seconds);
        }
        for text in ["", "h", "60", "1.5h", "-1h", "1h30m", "1w", "999999999999999999d"] {
            assert_eq!(parse(text).ok(), None, "{text}");
        }
    }
}
