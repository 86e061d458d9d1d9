//! Whether a load balancer should send calls to this front end.

use crate::evidence;
use crate::observation::{Observation, Phase};
use crate::report::Report;

/// How long `/readyz` waits for a service cluster, so that a rolling restart loses no calls.
const GRACE_SECONDS: i64 = 30;

impl Observation {
    fn admits_calls(&self) -> bool {
        let refusing =
            self.events.iter().any(|it| it.refuses_when_full && it.log.failure.is_some());
        self.database.open && !self.database.too_stale && !refusing
    }

    /// What this front end announces as [`crate::observation::Announcement::served_clusters`].
    #[must_use]
    pub fn served_clusters(&self) -> usize {
        let is_usable =
            self.phase == Phase::Serving && self.admits_calls() && self.listener_failure.is_none();
        self.service_clusters.values().filter(|it| is_usable && it.serving == Some(true)).count()
    }

    /// Its own announcement counts too, because that is as old as the others'. So when a cluster
    /// fails for all front ends, they do not each take the others for healthier.
    fn has_healthier_peer(&self) -> bool {
        let announced = self.front_ends.get(&self.front_end).map_or(0, |it| it.served_clusters);
        let own = self.served_clusters().max(announced);
        evidence::FRONT_ENDS.is_recent(self)
            && self.front_ends.values().any(|it| it.served_clusters > own)
    }
}

impl Report {
    /// Whether `/readyz` passes. A fault that all front ends share is no reason to hide one.
    #[must_use]
    pub fn is_ready(&self, seen: &Observation) -> bool {
        let has_waited = seen.age(seen.started) >= GRACE_SECONDS;
        self.is_healthy() || seen.admits_calls() && has_waited && !seen.has_healthier_peer()
    }

    /// Whether `/readyz?strict` passes. Released balancers reset connections when it fails, so a
    /// commit that is only late does not count as the loss of the database.
    #[must_use]
    pub fn is_strictly_ready(&self, seen: &Observation) -> bool {
        self.is_ready(seen) && !(seen.is_cut_off && seen.database.failure.is_some())
    }

    /// Whether `/readyz?current` passes. No front end can tell a failover from its own broken link,
    /// so this fails for both. The balancer can tell, because in a failover it fails on all at once.
    ///
    /// A primary whose zone is cut off answers polls until Patroni demotes it. Its front end would
    /// be the only one to pass, and would go on passing after the other zones have a new primary.
    #[must_use]
    pub fn is_current(&self, seen: &Observation) -> bool {
        self.is_ready(seen) && seen.database.is_current && !seen.is_cut_off
    }
}
