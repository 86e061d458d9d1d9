//! Tells the reader how far back the event history reaches, so that no answer passes for complete
//! after the history has lost its oldest events.

use serde::Deserialize;

use crate::format::Time;

/// The times of the account's oldest stored events. The two kinds are pruned separately.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::pages) struct Oldest {
    read: Option<Time>,
    notable: Option<Time>,
}

impl Oldest {
    /// Names the kinds of events that the history does not have as far back as `start`. There may
    /// have been none, so the text only states what the history has. Reads are mentioned only if
    /// the answer is one `with_reads`.
    pub(in crate::pages) fn gap_after(&self, start: Time, with_reads: bool) -> Option<String> {
        let lack = |kind: &str, oldest: Option<Time>| match oldest {
            None => Some(format!("no {kind}")),
            Some(time) => (time > start).then(|| format!("no {kind} before {}", time.exact())),
        };
        let reads = lack("successful read or cryptographic call", self.read).filter(|_| with_reads);
        let failures = lack("failed call or sign-in", self.notable);

        let lacks = Vec::from_iter(reads.into_iter().chain(failures)).join(", and ");
        (!lacks.is_empty()).then(|| format!("This account's history has {lacks}."))
    }
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::{Timestamp, UnixMillis};

    use super::{Oldest, Time};

    #[test]
    fn only_a_kind_that_begins_after_the_start_is_named() {
        let time = |second: i64| Time(Timestamp(UnixMillis(second * 1000)));
        let oldest = Oldest { read: Some(time(5)), notable: Some(time(2)) };
        assert_eq!(oldest.gap_after(time(5), true), None);
        assert_eq!(oldest.gap_after(time(2), false), None);

        let text = "This account's history has no successful read or cryptographic call before \
                    1970-01-01 00:00:05 UTC.";
        assert_eq!(oldest.gap_after(time(2), true).unwrap(), text);

        let restored = Oldest { notable: None, ..oldest }.gap_after(time(2), true).unwrap();
        assert!(restored.ends_with("00:00:05 UTC, and no failed call or sign-in."), "{restored}");
    }
}
