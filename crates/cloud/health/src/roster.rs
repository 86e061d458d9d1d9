//! Decides which front ends are missing. All times come from the database's clock.
//!
//! A front end that stops cleanly releases its lease. So an expired lease belongs to a front end
//! that hangs, was killed or cannot reach the database. Its replacement may have another name, as a
//! Kubernetes pod does. So each name that first appears after the lease's last renewal is taken to
//! replace one missing front end.

use std::collections::BTreeMap;

use casemate_aws_wire::UnixMillis;
use serde::{Deserialize, Serialize};

const NAMES_MAX: usize = 256;

/// When each front end was first seen running. A stopped front end stays in the roster, so that it
/// does not count as a replacement when it starts again.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster(BTreeMap<String, UnixMillis>);

impl Roster {
    /// Returns the roster with the `running` front ends added. The first names of an empty roster
    /// are dated to the epoch, so that they count as nobody's replacement.
    #[must_use]
    pub fn with(&self, running: &[&String], now: UnixMillis) -> Self {
        let (mut names, since) =
            (self.0.clone(), if self.0.is_empty() { UnixMillis::EPOCH } else { now });
        for &name in running {
            names.entry(name.clone()).or_insert(since);
        }

        // A full roster forgets the oldest front ends that are not running.
        let mut others = Vec::from_iter(self.0.iter().filter(|(name, _)| !running.contains(name)));
        others.sort_by_key(|(_, since)| **since);
        for (name, _) in others.into_iter().take(names.len().saturating_sub(NAMES_MAX)) {
            names.remove(name);
        }
        Self(names)
    }

    /// Returns the front ends in `expired` that no newer front end has replaced. Each entry has the
    /// name and the time of its lease's last renewal.
    #[must_use]
    pub fn missing(&self, mut expired: Vec<(String, UnixMillis)>) -> Vec<(String, UnixMillis)> {
        expired.retain(|(name, _)| self.0.contains_key(name));
        expired.sort_by_key(|(_, renewed)| *renewed);

        let mut arrivals = Vec::from_iter(&self.0);
        arrivals.sort_by_key(|(_, since)| **since);
        expired.retain(|(name, renewed)| {
            let successor = arrivals.iter().position(|it| it.0 != name && it.1 > renewed);
            successor.map(|index| arrivals.remove(index)).is_none()
        });
        expired
    }
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::UnixMillis;

    use super::{NAMES_MAX, Roster};

    /// Returns the missing front ends. Each letter is a front end, and the space-separated `groups`
    /// list the front ends that ran at the times 10, 20 and so on.
    fn missing(groups: &str, expired: &[(&str, i64)]) -> String {
        let mut roster = Roster::default();
        for (step, group) in (1..).zip(groups.split(' ')) {
            let names = Vec::from_iter(group.chars().map(String::from));
            roster = roster.with(&Vec::from_iter(&names), UnixMillis(step * 10));
        }
        let expired = expired.iter().map(|&(name, renewed)| (name.into(), UnixMillis(renewed)));
        roster.missing(expired.collect()).into_iter().map(|(name, _)| name).collect()
    }

    #[test]
    fn only_a_later_new_name_takes_a_place_and_only_one() {
        for (groups, expired, expected) in [
            ("ab a", &[("b", 15)][..], "b"),
            ("abc a ac", &[("b", 15)], "b"),
            ("ab abc ac", &[("b", 25)], "b"),
            ("a ab a", &[("b", 19)], "b"),
            ("ab a", &[("b", 9)], "b"),
            ("abc a ad", &[("b", 15), ("c", 16)], "c"),
            ("ab ac a", &[("b", 15), ("c", 25)], "c"),
            ("ab ac", &[("b", 15)], ""),
            ("ab ac a", &[("b", 15)], ""),
            ("a", &[("b", 5)], ""),
        ] {
            assert_eq!(missing(groups, expired), expected, "{groups}");
        }
    }

    #[test]
    fn a_full_roster_drops_the_oldest_name_that_does_not_run() {
        let (mut roster, steady) = (Roster::default(), "steady".to_owned());
        for number in 0..300 {
            roster = roster.with(&[&steady, &number.to_string()], UnixMillis(number));
        }
        assert_eq!((roster.0.len(), roster.0[&steady]), (NAMES_MAX, UnixMillis::EPOCH));
        assert!(!roster.0.contains_key("44") && roster.0.contains_key("45"));
    }
}
