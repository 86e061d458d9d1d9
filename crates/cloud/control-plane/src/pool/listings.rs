//! Shares each front end's `pool.hosts` with the others.
//!
//! A silent host that is no longer listed counts as lost, with its data. A front end with an older
//! `pool.hosts` must not conclude that about a host that it has never heard of.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use casemate_database::{Database, Result};
use serde::{Deserialize, Serialize};

use super::PoolConfig;

/// The prefix of the lease that each front end holds under its own name while it runs.
pub const FRONT_END_LEASES: &str = "front-end/";
const PREFIX: &str = "pool-hosts/";
/// How long the list of a stopped front end is kept.
const TERM: Duration = Duration::from_secs(7 * 86_400);

#[derive(Serialize, Deserialize)]
struct Listing {
    hosts: BTreeSet<Ipv4Addr>,
    /// Since when the front end has listed these hosts, by the database's clock.
    since: UnixMillis,
    #[serde(skip)]
    is_running: bool,
}

/// Whether any of `listings` has `host`. The list of a stopped front end counts only if it is newer
/// than `own`. Otherwise the front end of a machine that is gone for good would keep that machine's
/// hosts listed.
fn lists(listings: &[Listing], own: &BTreeSet<Ipv4Addr>, host: Ipv4Addr) -> bool {
    let own_since = listings.iter().filter(|it| it.hosts == *own).map(|it| it.since).max();
    let counts = |it: &&Listing| it.is_running || own_since.is_some_and(|since| it.since > since);
    listings.iter().filter(counts).any(|it| it.hosts.contains(&host))
}

impl PoolConfig {
    fn addresses(&self) -> BTreeSet<Ipv4Addr> {
        self.hosts.iter().map(|host| host.address).collect()
    }

    /// Tells the other front ends which hosts this one lists.
    pub async fn announce(&self, database: &Database, front_end: &str) -> Result<()> {
        let hosts = self.addresses();
        let now = database.now().await?;
        let last = database.lease_holder(&format!("{PREFIX}{front_end}")).await?;
        let last = last.and_then(|text| serde_json::from_str::<Listing>(&text).ok());
        let since = last.filter(|it| it.hosts == hosts).map_or(now, |it| it.since);
        let text = serde_json::to_string(&Listing { hosts, since, is_running: true })?;
        database.announce(PREFIX, front_end, &text, TERM).await
    }

    /// Whether this front end or another one lists `host`.
    pub(super) async fn is_listed(&self, database: &Database, host: Ipv4Addr) -> Result<bool> {
        if self.entry(host).is_some() {
            return Ok(true);
        }

        let running = database.leases(FRONT_END_LEASES).await?;
        let mut listings = Vec::new();
        for (front_end, text) in database.leases(PREFIX).await? {
            let is_running = running.iter().any(|(name, _)| *name == front_end);
            listings.push(Listing { is_running, ..serde_json::from_str(&text)? });
        }
        Ok(lists(&listings, &self.addresses(), host))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use casemate_aws_wire::UnixMillis;

    use super::{Listing, lists};

    #[test]
    fn another_list_counts_while_its_front_end_runs_or_if_it_is_newer() {
        let [known, other, unlisted] = [1, 2, 3].map(Ipv4Addr::from_bits);
        for (since, is_running, counts) in [(1, true, true), (3, false, true), (1, false, false)] {
            let listings = [
                Listing { hosts: [known].into(), since: UnixMillis(2), is_running: true },
                Listing { hosts: [known, other].into(), since: UnixMillis(since), is_running },
            ];
            assert_eq!(lists(&listings, &[known].into(), other), counts);
            assert!(!lists(&listings, &[known].into(), unlisted));
            // If nobody has announced the own list yet, it was edited a moment ago and is the
            // newest.
            assert_eq!(lists(&listings, &[unlisted].into(), other), is_running);
        }
    }
}
