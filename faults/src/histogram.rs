//! A latency histogram as text.

use std::fmt::Write as _;
use std::time::Duration;

use crate::history::{Call, Class};

/// The buckets' upper bounds in milliseconds. The last bucket has none.
const ENDS_MS: [u64; 12] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000];
const BARS: usize = ENDS_MS.len() + 1;
/// Characters of a bar for each factor of ten.
const DECADE: usize = 4;

fn bar(took: Duration) -> usize {
    ENDS_MS.iter().position(|end| took < Duration::from_millis(*end)).unwrap_or(ENDS_MS.len())
}

fn count(calls: &[Call], class: Class) -> [usize; BARS] {
    let mut counts = [0; BARS];
    for call in calls.iter().filter(|call| call.class() == class) {
        if let Some(count) = counts.get_mut(bar(call.took)) {
            *count += 1;
        }
    }
    counts
}

fn label(bar: usize) -> String {
    let text = |ms: u64| if ms < 1_000 { format!("{ms} ms") } else { format!("{} s", ms / 1_000) };
    match (ENDS_MS.get(bar), ENDS_MS.last()) {
        (Some(end), _) => format!("below {}", text(*end)),
        (None, longest) => format!("above {}", text(longest.copied().unwrap_or(0))),
    }
}

/// A single call gets a bar too, so that one long stall is visible.
fn length(count: usize) -> usize {
    let decades = count.checked_ilog10().map_or(0, |decades| decades as usize);
    let rest = count / 10_usize.pow(u32::try_from(decades).unwrap_or(0));
    if count == 0 { 0 } else { 1 + decades * DECADE + rest.ilog2() as usize }
}

/// Draws the histogram on a logarithmic scale.
pub(crate) fn draw(calls: &[Call]) -> String {
    let mut text = format!("{:>12}  {:<34}{}\n", "", "use of keys", "changes");
    let (using, changing) = (count(calls, Class::Use), count(calls, Class::Change));
    for (place, (using, changing)) in using.into_iter().zip(changing).enumerate() {
        let bar = |count: usize| {
            if count == 0 {
                String::new()
            } else {
                format!("{} {count}", "█".repeat(length(count)))
            }
        };
        let line = format!("{:>12}  {:<34}{}", label(place), bar(using), bar(changing));
        let _written = writeln!(text, "{}", line.trim_end()).is_ok();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_call_is_in_one_bar() {
        let call = |ms| Call {
            operation: 0,
            began: Duration::ZERO,
            took: Duration::from_millis(ms),
            error: None,
        };
        let calls = [0, 1, 4, 4, 999, 1_000, 60_000].map(call);
        assert_eq!(count(&calls, Class::Use), [1, 1, 2, 0, 0, 0, 0, 0, 0, 1, 1, 0, 1]);
        assert_eq!(count(&calls, Class::Change), [0; BARS]);
        let text = draw(&calls);
        assert!(text.contains("  below 5 ms  ██ 2\n"), "{text}");
        assert!(text.ends_with("   above 5 s  █ 1\n"), "{text}");
    }

    #[test]
    fn more_calls_have_longer_bars() {
        let lengths = [0, 1, 2, 9, 10, 99, 100, 1_000_000].map(length);
        assert_eq!(lengths, [0, 1, 2, 4, 5, 8, 9, 25]);
    }
}
