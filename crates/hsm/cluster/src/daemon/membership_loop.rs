//! The membership loop: an HSM's periodic duties, and the leader's reconciliation of Raft's membership with the members
//! in the replicated state.
//!
//! The loop polls, so if a leader dies between admitting a member and adding it to Raft, the next
//! leader finishes the job.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use casemate_hsm::{DaemonStatus, MemberAddress, Proposal, Reader, ReportScope, Time, Writes};
use casemate_protocol::Error;

use super::fencing::FenceReason;
use super::target_membership::{Observation, Targets, raft_member};
use crate::cluster::Cluster;
use crate::hooks;
use crate::member::Member;
use crate::membership::reconfiguration::{Changed, MembershipError, Wanted};
use crate::runtime::{self, Instant};
use crate::status::Status;
use crate::storage::writer::WriteHealth;
use crate::types::Committed;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval once this HSM has had a lease and no new entry for a second.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After this long without a majority, the status shows no leader. An election takes less.
const LEADERLESS: Duration = Duration::from_secs(2);
/// The interval for checking free space and this HSM's member record.
const SECOND: Duration = Duration::from_secs(1);
/// The interval for saving what is known about the peers.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

/// The process that runs the loop: its clock, files and peer links.
pub trait Host {
    /// Does the host's own periodic work, at the start of each round.
    fn begin_round(&self, cluster: &Cluster, status: &Status);
    /// The HSM's time, or `None` until it can be trusted.
    fn now(&self) -> Option<Time>;
    /// The members that the last attempt failed to reach.
    fn away(&self) -> Vec<u64>;
    /// The disk's free and total bytes.
    fn disk_space(&self) -> Option<(u64, u64)>;
    /// Stores what is known about the peers.
    fn save_peers(&self);
    /// See [`super::HsmPeers::fenced`].
    fn fenced(&self) -> Option<FenceReason>;
    /// The part of the status that only the host knows.
    fn status(&self) -> DaemonStatus;
    /// How long a voter may lag before another member replaces it. If it returns, it becomes a learner.
    fn lost_after(&self) -> Duration {
        Duration::from_secs(10)
    }
    /// A member as Raft stores it.
    fn raft_member(&self, member: MemberAddress) -> Member {
        raft_member(member)
    }
}

/// Why an HSM must exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The HSM's state has diverged from the cluster's at this index. The HSM must not answer
    /// another request.
    Diverged(u64),
    /// More than half of the other HSMs have fenced this HSM.
    Fenced(FenceReason),
}

/// Runs the loop in a simulation, until the HSM must exit or the cluster is dropped.
pub async fn follow(reader: &Reader, cluster: &Weak<Cluster>, host: &impl Host) -> Option<Exit> {
    let mut state = Loop {
        leader: None,
        disk: None,
        level: None,
        unchanged: None,
        second: Every::new(SECOND),
        save: Every::new(SAVE_INTERVAL),
        targets: Targets::new(host.lost_after()),
        reconfiguration: Arc::default(),
    };

    loop {
        runtime::pause(state.pause()).await;
        let cluster = cluster.upgrade()?;
        if let Err(exit) = state.round(reader, &cluster, host) {
            return Some(exit);
        }
    }
}

/// Like [`follow`], on a dedicated thread.
#[must_use]
pub fn follow_blocking(reader: &Reader, cluster: &Weak<Cluster>, host: &impl Host) -> Option<Exit> {
    runtime::run_here(follow(reader, cluster, host))
}

/// What the loop remembers between rounds.
struct Loop {
    /// The leader that was last logged.
    leader: Option<u64>,
    /// The disk's free and total bytes.
    disk: Option<(u64, u64)>,
    /// The feature level.
    level: Option<u32>,
    /// The log's last index, and the time since which that index is unchanged. `None` while this
    /// HSM has no lease.
    unchanged: Option<(u64, Instant)>,
    second: Every,
    save: Every,
    targets: Targets,
    reconfiguration: Arc<Reconfiguration>,
}

impl Loop {
    /// Returns the pause before the next round: short during a reconfiguration, and long when idle.
    fn pause(&self) -> Duration {
        if self.reconfiguration.changed.load(Ordering::Relaxed) {
            POLL_INTERVAL / 10
        } else if self.unchanged.is_some_and(|(_, since)| Instant::now() - since >= SECOND) {
            IDLE_POLL_INTERVAL
        } else {
            POLL_INTERVAL
        }
    }

    /// Runs one round: every HSM's duties, and then the leader's.
    fn round(&mut self, reader: &Reader, cluster: &Cluster, host: &impl Host) -> Result<(), Exit> {
        let lease_lost_for = cluster.lease().lost_for();
        let status = without_stale_leader(cluster.status(), lease_lost_for);
        let unchanged = self.unchanged.filter(|(index, _)| *index == status.last_index);
        let unchanged = unchanged.unwrap_or_else(|| (status.last_index, Instant::now()));
        self.unchanged = lease_lost_for.is_none().then_some(unchanged);

        // A diverged HSM exits before it proposes or reports anything.
        if let Some(index) = status.parted {
            return Err(Exit::Diverged(index));
        }

        host.begin_round(cluster, &status);
        let members: Vec<u64> = reader.members().iter().map(|member| member.node).collect();
        cluster.set_members(&members);
        let away = host.away();
        if status.leader != self.leader && !members.is_empty() {
            self.leader = status.leader;
            match status.leader {
                Some(node) => tracing::info!(node, this = status.leads, "leader elected"),
                None => tracing::warn!("no leader: writes need a majority"),
            }
        }

        let now = host.now();
        if self.second.is_due() {
            self.disk = host.disk_space();
            if let Some(now) = now {
                update_member_record(reader, cluster, now);
                reader.wipe_expired_logins(now);
            }
            snapshot_after_level_change(reader, cluster, &mut self.level);
        }
        if self.save.is_due() {
            host.save_peers();
        }
        if let Some(now) = now {
            report_usage(reader, cluster, now, ReportScope::Due);
            commit_revocations(reader, cluster, now);
        }

        if let Some(fault) = host.fenced() {
            return Err(Exit::Fenced(fault));
        }

        let own = DaemonStatus { away: away.clone(), disk: self.disk, ..host.status() };
        reader.observe(with_raft_status(own, &status));

        if !status.leads {
            self.targets.clear();
            return Ok(());
        }

        // The masking key is rotated only once Raft's members are exactly the wanted ones.
        let wanted = self.wanted(reader, host, &status, &away);
        if let Some(now) = now
            && status.members.iter().map(|one| &one.node).eq(wanted.members.keys())
        {
            rotate_masking_key(reader, cluster, now);
        }
        self.reconfiguration.change(cluster, wanted);
        Ok(())
    }

    /// Returns the target membership: the members in the replicated state, and the voters among them.
    fn wanted(
        &mut self,
        reader: &Reader,
        host: &impl Host,
        status: &Status,
        away: &[u64],
    ) -> Wanted {
        let zones = reader.zones();
        let members = reader.members();
        let now = Instant::now();
        let feature_level = reader.feature_level();
        let seen = Observation { now, status, away, members: &members, zones, feature_level };
        let voters = self.targets.voters(&seen);

        let members = members.into_iter().map(|member| (member.node, host.raft_member(member)));
        Wanted { voters, members: members.collect() }
    }
}

/// Clears the leader in `status` after a long time without a lease. Raft keeps reporting the last
/// leader after the majority is lost, even if that leader is this HSM.
fn without_stale_leader(status: Status, lease_lost_for: Option<Duration>) -> Status {
    if lease_lost_for.is_some_and(|lost| lost >= LEADERLESS) {
        return Status { leader: None, leads: false, ..status };
    }
    status
}

fn with_raft_status(own: DaemonStatus, status: &Status) -> DaemonStatus {
    let members = status.members.iter();
    DaemonStatus {
        leader: status.leader,
        voters: members.clone().filter(|one| one.voter).map(|one| one.node).collect(),
        voters_change: !status.settled,
        reached: members.filter_map(|one| Some((one.node, one.matched?))).collect(),
        term: status.term,
        syncs: status.syncs,
        writes: match status.write_health {
            WriteHealth::Ok => Writes::Possible,
            WriteHealth::Full => Writes::NoRoom,
            WriteHealth::Failed => Writes::Failed,
        },
        ..own
    }
}

/// A periodic timer.
struct Every {
    pause: Duration,
    last: Option<Instant>,
}

impl Every {
    const fn new(pause: Duration) -> Self {
        Self { pause, last: None }
    }

    fn is_due(&mut self) -> bool {
        let now = Instant::now();
        let due = self.last.is_none_or(|last| now - last >= self.pause);
        if due {
            self.last = Some(now);
        }
        due
    }
}

/// Proposes the selected key usage counters, if there are any.
pub fn report_usage(reader: &Reader, cluster: &Cluster, now: Time, which: ReportScope) {
    if let Some(proposal) = reader.report_usage(now, which) {
        propose_and_finish(cluster, proposal);
    }
}

/// Proposes the deferred revocations of session objects and logins that are due.
pub fn commit_revocations(reader: &Reader, cluster: &Cluster, now: Time) {
    for proposal in reader.propose_revocations(now) {
        propose_and_finish(cluster, proposal);
    }
}

/// Proposes a command that no client waits for, and tells the module the result.
fn propose_and_finish(cluster: &Cluster, Proposal { entry, finish, .. }: Proposal) {
    let done = move |committed: Result<Committed, _>| {
        // After any failure, the module proposes the same content again.
        let applied = committed.as_ref().map_err(|_cause| Error::NoMajority(0));
        drop(finish(applied.map(|committed| committed.reply.as_slice())));
    };
    cluster.propose(entry, Box::new(done));
}

/// Proposes this HSM's address, zone and version if its member record differs. A lost proposal is repeated.
fn update_member_record(reader: &Reader, cluster: &Cluster, now: Time) {
    match reader.update(now) {
        Ok(None) => {}
        Ok(Some(proposal)) => cluster.propose(proposal.entry, Box::new(|_committed| ())),
        Err(error) => tracing::error!(%error, "failed to update this HSM's member record"),
    }
}

/// Rotates the masking key if an admin requested it, or an HSM was lost.
fn rotate_masking_key(reader: &Reader, cluster: &Cluster, now: Time) {
    match reader.new_masking_key(now) {
        Ok(None) => {}
        Ok(Some(proposal)) => {
            tracing::info!("rotating the masking key");
            hooks::pass("masking-key-made");
            cluster.propose(proposal.entry, Box::new(|_committed| ()));
        }
        Err(error) => tracing::error!(%error, "failed to rotate the masking key"),
    }
}

/// Takes a snapshot after the feature level rises. An older daemon refuses the snapshot's version before it can misread
/// the log.
fn snapshot_after_level_change(reader: &Reader, cluster: &Cluster, level: &mut Option<u32>) {
    // A joining HSM has no state yet.
    if reader.lifecycle().is_none() {
        return;
    }

    let now = reader.feature_level();
    if level.replace(now).is_some_and(|before| before < now) {
        cluster.snapshot_now();
    }
}

/// The state of the current reconfiguration.
#[derive(Default)]
struct Reconfiguration {
    /// A change is in progress.
    in_progress: AtomicBool,
    /// The last attempt changed something, so another change may follow.
    changed: AtomicBool,
}

impl Reconfiguration {
    /// Starts the next change, unless one is in progress.
    fn change(self: &Arc<Self>, cluster: &Cluster, wanted: Wanted) {
        if self.in_progress.swap(true, Ordering::Relaxed) {
            return;
        }

        let reconfiguration = Arc::clone(self);
        cluster.reconfigure(wanted, move |changed| {
            reconfiguration.changed.store(matches!(changed, Ok(Some(_))), Ordering::Relaxed);
            log_change(changed);
            reconfiguration.in_progress.store(false, Ordering::Relaxed);
        });
    }
}

fn log_change(changed: Result<Option<Changed>, MembershipError>) {
    match changed {
        Ok(None) => {}
        Ok(Some(Changed::Placed(nodes))) => {
            tracing::info!(?nodes, "members added or moved");
        }
        Ok(Some(Changed::Voters(nodes))) => tracing::info!(?nodes, "voters changed"),
        Ok(Some(Changed::Removed(nodes))) => tracing::info!(?nodes, "members removed"),
        Err(error) => tracing::debug!(%error, "membership change failed; will retry"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::daemon::fixtures::leading;

    #[test]
    fn a_leader_without_a_majority_soon_counts_as_none() {
        let after = |lost_for| {
            let status = without_stale_leader(leading(Vec::new(), 9), lost_for);
            (status.leader, status.leads)
        };
        assert_eq!(after(None), (Some(1), true));
        assert_eq!(after(Some(LEADERLESS / 2)), (Some(1), true));
        assert_eq!(after(Some(LEADERLESS)), (None, false));
    }
}
