//! The membership loop: the leader reconciles Raft's membership with the members in the replicated state.
//!
//! It polls, so if a leader dies between admitting a member and adding it to Raft, the next leader finishes the job.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use casemate_cluster::voters::{self, Candidate, Presence};
use casemate_cluster::{
    Changed, Cluster, Member, MembershipError, Status, Wanted, WriteHealth, testing,
};
use casemate_hsm::{DaemonStatus, Reader, ReportScope, Time, Writes};
use casemate_protocol::limits;
use casemate_protocol::messages::Lifecycle;

use super::hsm_handler::HsmHandler;
use super::link::Links;
use crate::isolation::Isolation;
use crate::start::StopReason;
use crate::{memory_lock, probe, usage_counters};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How many entries a member may lag by and still become a voter.
const LAG_MAX: u64 = 1_000;

/// Exits with the code for corrupt data when this HSM's state has diverged from the cluster's.
#[expect(clippy::exit, reason = "it must not answer another request")]
fn exit_diverged() -> ! {
    std::process::exit(3)
}

/// After this long without a majority, the status shows no leader. An election takes less.
const LEADERLESS: Duration = Duration::from_secs(2);
/// The interval for checking free space and this HSM's member record.
const SECOND: Duration = Duration::from_secs(1);
/// The interval for saving the peer history.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

/// The part of the status that the state machine cannot know.
fn surroundings(status: &Status) -> DaemonStatus {
    let members = status.members.iter();
    DaemonStatus {
        leader: status.leader,
        voters: members.clone().filter(|one| one.voter).map(|one| one.node).collect(),
        voters_change: !status.settled,
        reached: members.filter_map(|one| Some((one.node, one.matched?))).collect(),
        term: status.term,
        syncs: status.syncs,
        memory_unlocked: !memory_lock::is_locked(),
        writes: match status.write_health {
            WriteHealth::Ok => Writes::Possible,
            WriteHealth::Full => Writes::NoRoom,
            WriteHealth::Failed => Writes::Failed,
        },
        ..DaemonStatus::default()
    }
}

/// Returns the free and total bytes of a directory's file system.
fn disk_space(directory: &Path) -> Option<(u64, u64)> {
    let file = File::open(directory).ok()?;
    let found = nix::sys::statvfs::fstatvfs(&file).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
    Some((bytes(found.blocks_available()), bytes(found.blocks())))
}

/// How long a voter may lag before another member replaces it. If it returns, it becomes a learner.
const LOST: Duration = Duration::from_secs(10);

/// The index that a member must reach next, and since when. Progress is required because a member with a failed disk
/// may still answer.
struct Target {
    index: u64,
    since: Instant,
}

/// The leader's progress target for each member.
#[derive(Default)]
struct Targets(BTreeMap<u64, Target>);

impl Targets {
    /// Classifies a member. `has` is its match index if it is reachable and nearly current; `last` is the leader's last
    /// index.
    fn presence(&mut self, node: u64, has: Option<u64>, last: u64) -> Presence {
        let begin = || Target { index: last, since: Instant::now() };
        let next = self.0.entry(node).or_insert_with(begin);
        if has.is_some_and(|has| has >= next.index) {
            *next = begin();
        }
        match has {
            _ if next.since.elapsed() >= LOST => Presence::Lost,
            Some(_) => Presence::Ready,
            None => Presence::Away,
        }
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
        let due = self.last.is_none_or(|last| last.elapsed() >= self.pause);
        if due {
            self.last = Some(Instant::now());
        }
        due
    }
}

/// Runs the loop on its own thread until the cluster is dropped. Sends to `stop` if this HSM is fenced.
pub(crate) fn follow(
    reader: &Reader,
    cluster: &Weak<Cluster>,
    links: &Links<HsmHandler>,
    isolation: &Isolation,
    directory: &Path,
    stop: &Sender<StopReason>,
) {
    let (handler, mut leader, mut disk, mut level) = (links.greeting(), None, None, None);
    let (mut second, mut save) = (Every::new(SECOND), Every::new(SAVE_INTERVAL));
    let (reconfiguration, mut targets) = (Arc::<Reconfiguration>::default(), Targets::default());
    loop {
        std::thread::sleep(if reconfiguration.may_continue() {
            POLL_INTERVAL / 10
        } else {
            POLL_INTERVAL
        });
        let Some(cluster) = cluster.upgrade() else { return };
        let mut status = cluster.status();
        if cluster.lease().lost_for().is_some_and(|lost| lost >= LEADERLESS) {
            // Raft keeps reporting the last leader, even if that is this HSM.
            (status.leader, status.leads) = (None, false);
        }
        if let Some(index) = status.parted {
            tracing::error!(index, "stopping: this HSM's state has diverged");
            exit_diverged();
        }
        if reader.lifecycle() == Some(Lifecycle::Zeroized) {
            crate::zeroize::with_cluster(directory);
        }
        probe::report(cluster.lease().lost_for().is_none(), status.write_health);
        isolation.tick();
        let members: Vec<u64> = reader.members().iter().map(|member| member.node).collect();
        cluster.set_members(&members);
        let away = links.away();
        if status.leader != leader && !members.is_empty() {
            leader = status.leader;
            match leader {
                Some(node) => tracing::info!(node, this = status.leads, "leader elected"),
                None => tracing::warn!("no leader: writes need a majority"),
            }
        }
        let now = handler.clock().compared_now();
        if second.is_due() {
            disk = disk_space(directory);
            if let Some(now) = now {
                update_member_record(reader, &cluster, now);
                reader.wipe_expired_logins(now);
            }
            snapshot_after_level_change(reader, &cluster, &mut level);
        }
        if save.is_due() {
            handler.save_history();
        }
        if let Some(now) = now {
            usage_counters::report(reader, &cluster, now, ReportScope::Due);
        }
        if let Some(fault) = handler.fenced() {
            // The daemon may be stopping already.
            let _delivered = stop.send(StopReason::Fenced(fault)).is_ok();
            return;
        }
        let (kept_out, clocks) = (handler.kept_out(), handler.clock().differences());
        let seen = surroundings(&status);
        reader.observe(DaemonStatus { away: away.clone(), disk, kept_out, clocks, ..seen });
        if status.leads {
            let wanted = wanted(reader, &status, &away, &mut targets);
            if let Some(now) = now
                && status.members.iter().map(|one| &one.node).eq(wanted.members.keys())
            {
                rotate_masking_key(reader, &cluster, now);
            }
            reconfiguration.change(&cluster, wanted);
        } else {
            targets = Targets::default();
        }
    }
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
            testing::pass("masking-key-made");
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
    fn may_continue(&self) -> bool {
        self.changed.load(Ordering::Relaxed)
    }

    /// Starts the next change, unless one is in progress.
    fn change(self: &Arc<Self>, cluster: &Cluster, wanted: Wanted) {
        if self.in_progress.swap(true, Ordering::Relaxed) {
            return;
        }
        let reconfiguration = Arc::clone(self);
        cluster.reconfigure(wanted, move |changed| {
            reconfiguration.changed.store(matches!(changed, Ok(Some(_))), Ordering::Relaxed);
            report(changed);
            reconfiguration.in_progress.store(false, Ordering::Relaxed);
        });
    }
}

/// Returns the target membership: the members in the replicated state, and the voters among them.
fn wanted(reader: &Reader, status: &Status, away: &[u64], targets: &mut Targets) -> Wanted {
    let (zones, members, last) = (reader.zones(), reader.members(), status.last_index);
    let found: BTreeMap<u64, _> = status.members.iter().map(|one| (one.node, one)).collect();
    let candidates = members.iter().map(|member| {
        let one = found.get(&member.node);
        let leads = status.leader == Some(member.node);
        let is_near = |has: &u64| *has > 0 && last.saturating_sub(*has) <= LAG_MAX;
        let has = one.and_then(|one| one.matched).filter(is_near);
        let has = has.filter(|_| !away.contains(&member.node));
        let candidate = Candidate {
            zone: zones.get(&member.node).cloned().unwrap_or_default(),
            votes: one.is_some_and(|one| one.voter),
            leads,
            witness: member.witness,
            presence: targets.presence(member.node, if leads { Some(last) } else { has }, last),
        };
        (member.node, candidate)
    });
    let candidates = candidates.collect();
    // Version 0.1 cannot promote an existing learner, so at level 0 as many members as possible vote.
    let voters = if reader.feature_level() == 0 {
        voters::choose(&candidates, |hsms, witness| {
            limits::VOTERS_MAX.min(hsms.saturating_add(usize::from(witness)))
        })
    } else {
        voters::choose(&candidates, limits::voters_among)
    };
    let members = members.into_iter().map(|member| {
        let (address, identity, witness) = (member.peer_address, member.identity, member.witness);
        (member.node, Member { address, identity, witness })
    });
    Wanted { voters, members: members.collect() }
}

fn report(changed: Result<Option<Changed>, MembershipError>) {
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
