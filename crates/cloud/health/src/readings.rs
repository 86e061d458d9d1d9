//! Facts that are derived from several fields of an observation, for the table's rules and for the
//! text of `status`.
#![expect(missing_docs, reason = "a method has a comment where its name is not enough")]

use std::collections::BTreeSet;

use casemate_aws_wire::UnixSeconds;
use casemate_control_plane::driver::HostReport;

use crate::observation::{Announcement, Groups, Layout, Observation, Phase, Queues, is_down};

/// Within this time of its start, a front end has run every check once.
const START_SECONDS: i64 = 120;
const READ_BACK_AGE_SECONDS: i64 = 90 * 60;

impl Observation {
    /// Returns the seconds from `time` until this observation.
    pub fn age(&self, time: UnixSeconds) -> i64 {
        self.time.seconds_since(time).max(0)
    }

    /// Whether the front end has been serving long enough for every check to have run once.
    pub(crate) fn has_settled(&self) -> bool {
        self.phase == Phase::Serving && self.age(self.started) > START_SECONDS
    }

    pub(crate) fn has_pods(&self) -> bool {
        self.layout == Some(Layout::Kubernetes)
    }

    pub(crate) fn has_recent_key_check(&self) -> bool {
        self.checks.iter().any(|it| !it.keys.is_overdue(it.time))
    }

    pub(crate) fn has_recent_read_back(&self) -> bool {
        let (Some(checks), Some(backup)) = (&self.checks, &self.backup) else { return false };
        checks.age(backup.read_back.completed).is_some_and(|age| age <= READ_BACK_AGE_SECONDS)
    }

    pub(crate) fn hosts_down(&self) -> impl Iterator<Item = &HostReport> {
        self.hosts.iter().flatten().filter(|it| is_down(it))
    }

    pub fn queue_ages(&self) -> Queues {
        let Some(events) = &self.events else { return self.queues };
        let age = |since: Option<UnixSeconds>| since.map_or(0, |since| self.age(since));
        let on_disk = events.trail.as_ref().map(|it| age(it.delivery.waiting_since));
        Queues {
            event_archive: age(events.archive.unshipped_since.filter(|_| events.ships)),
            trail: on_disk.map_or(0, |age| age.max(self.queues.trail)),
            trail_digests: age(events.trail.as_ref().and_then(|it| it.unsigned_since)),
            ..self.queues
        }
    }

    fn group<'a>(&'a self, value: impl Fn(&'a Announcement) -> Option<&'a String>) -> Groups<'a> {
        let mut groups = Groups::new();
        for (name, announcement) in &self.front_ends {
            if let Some(value) = value(announcement) {
                groups.entry(value).or_default().push(name);
            }
        }
        groups
    }

    pub fn authorities(&self) -> Groups<'_> {
        self.group(|it| it.authority.as_ref())
    }

    pub fn differing_settings(&self) -> Vec<(&String, Groups<'_>)> {
        let keys = BTreeSet::from_iter(self.front_ends.values().flat_map(|it| it.settings.keys()));
        let all = keys.into_iter().map(|key| (key, self.group(|it| it.settings.get(key))));
        all.filter(|(_, groups)| groups.len() > 1).collect()
    }
}
