//! Raft's members follow the replicated state: the leader takes in who was let in, and takes out who was taken out.
//!
//! It looks every now and then, so a leader that dies between a command and what follows from it leaves the rest to the next.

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

const LOOK: Duration = Duration::from_millis(100);
/// Entries that a member may lack when it begins to vote: they are on their way.
const BEHIND_MAX: u64 = 1_000;

/// Ends the daemon of an HSM whose data are not those of its cluster: as if they were damaged.
#[expect(clippy::exit, reason = "it must not answer one request more")]
fn end_parted() -> ! {
    std::process::exit(3)
}

/// How long an HSM may hear nothing of the majority until nobody leads, as far as it can tell: an election takes less.
const LEADERLESS: Duration = Duration::from_secs(2);
/// How often the disk is looked at, and what the cluster knows of this HSM.
const SECOND: Duration = Duration::from_secs(1);
/// How often it is written down what was heard of the others.
const NOTE: Duration = Duration::from_secs(5);

/// What the module cannot know of itself.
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

/// Free bytes and all bytes of the disk that a directory is on.
fn room(directory: &Path) -> Option<(u64, u64)> {
    let file = File::open(directory).ok()?;
    let found = nix::sys::statvfs::fstatvfs(&file).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
    Some((bytes(found.blocks_available()), bytes(found.blocks())))
}

/// How long a member may be away before another one votes in its place. It costs nothing if it comes back: then it learns.
const LOST: Duration = Duration::from_secs(10);

/// What a member has to reach next, and since when: it is there if it does so, also where little is written. A disk may have failed while all
/// else works.
struct Next {
    index: u64,
    since: Instant,
}

/// What is awaited of the members, as the one that leads sees it.
#[derive(Default)]
struct Awaited(BTreeMap<u64, Next>);

impl Awaited {
    /// Notes how a member is: what it has, if it answers and is not far behind the leader, who has `last`.
    fn presence(&mut self, node: u64, has: Option<u64>, last: u64) -> Presence {
        let begin = || Next { index: last, since: Instant::now() };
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

/// Something that is done every now and then.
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

/// Looks as long as the cluster is there, on a thread of its own. `ends` is told if this HSM must not go on.
pub(crate) fn follow(
    reader: &Reader,
    cluster: &Weak<Cluster>,
    links: &Links<HsmHandler>,
    isolation: &Isolation,
    directory: &Path,
    ends: &Sender<StopReason>,
) {
    let (handler, mut leader, mut disk, mut level) = (links.greeting(), None, None, None);
    let (mut second, mut note) = (Every::new(SECOND), Every::new(NOTE));
    let (following, mut awaited) = (Arc::<Following>::default(), Awaited::default());
    loop {
        std::thread::sleep(if following.goes_on() { LOOK / 10 } else { LOOK });
        let Some(cluster) = cluster.upgrade() else { return };
        let mut status = cluster.status();
        if cluster.lease().lost_for().is_some_and(|lost| lost >= LEADERLESS) {
            // Raft goes on naming whoever led, also if that is this HSM.
            (status.leader, status.leads) = (None, false);
        }
        if let Some(index) = status.parted {
            tracing::error!(index, "stopping: this HSM's state has diverged");
            end_parted();
        }
        if reader.lifecycle() == Some(Lifecycle::Zeroized) {
            crate::zeroize::with_cluster(directory);
        }
        probe::report(cluster.lease().lost_for().is_none(), status.write_health);
        isolation.look();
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
            disk = room(directory);
            if let Some(now) = now {
                introduce(reader, &cluster, now);
                reader.wipe_expired_logins(now);
            }
            keep_older_daemons_out(reader, &cluster, &mut level);
        }
        if note.is_due() {
            handler.note();
        }
        if let Some(now) = now {
            usage_counters::report(reader, &cluster, now, ReportScope::Due);
        }
        if let Some(fault) = handler.fenced() {
            // Whoever ends the daemon may do so already.
            let _told = ends.send(StopReason::Fenced(fault)).is_ok();
            return;
        }
        let (kept_out, clocks) = (handler.kept_out(), handler.clock().differences());
        let seen = surroundings(&status);
        reader.observe(DaemonStatus { away: away.clone(), disk, kept_out, clocks, ..seen });
        if status.leads {
            let wanted = wanted(reader, &status, &away, &mut awaited);
            if let Some(now) = now
                && status.members.iter().map(|one| &one.node).eq(wanted.members.keys())
            {
                renew_masking_key(reader, &cluster, now);
            }
            following.change(&cluster, wanted);
        } else {
            awaited = Awaited::default();
        }
    }
}

/// Says anew who this HSM is, if the cluster knows another address, zone or version of it. A word that is lost is said again.
fn introduce(reader: &Reader, cluster: &Cluster, now: Time) {
    match reader.update(now) {
        Ok(None) => {}
        Ok(Some(proposal)) => cluster.propose(proposal.entry, Box::new(|_committed| ())),
        Err(error) => tracing::error!(%error, "failed to update this HSM's member record"),
    }
}

/// Makes the masking key anew, if an admin or the loss of an HSM wants it.
fn renew_masking_key(reader: &Reader, cluster: &Cluster, now: Time) {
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

/// Takes a snapshot when the feature level was raised. Its version says so, and an older daemon refuses it before it reads what it would take
/// for something else.
fn keep_older_daemons_out(reader: &Reader, cluster: &Cluster, level: &mut Option<u32>) {
    // An HSM that joins has no state yet.
    if reader.lifecycle().is_none() {
        return;
    }
    let now = reader.feature_level();
    if level.replace(now).is_some_and(|before| before < now) {
        cluster.snapshot_now();
    }
}

/// How far Raft's members are on their way to what is wanted.
#[derive(Default)]
struct Following {
    /// A change is being made.
    under_way: AtomicBool,
    /// One was made, and perhaps another follows from it.
    changed: AtomicBool,
}

impl Following {
    fn goes_on(&self) -> bool {
        self.changed.load(Ordering::Relaxed)
    }

    /// Makes the next change, if there is one to be made.
    fn change(self: &Arc<Self>, cluster: &Cluster, wanted: Wanted) {
        if self.under_way.swap(true, Ordering::Relaxed) {
            return;
        }
        let following = Arc::clone(self);
        cluster.reconfigure(wanted, move |changed| {
            following.changed.store(matches!(changed, Ok(Some(_))), Ordering::Relaxed);
            report(changed);
            following.under_way.store(false, Ordering::Relaxed);
        });
    }
}

/// Who Raft's members shall be: those of the replicated state, of whom some vote.
fn wanted(reader: &Reader, status: &Status, away: &[u64], awaited: &mut Awaited) -> Wanted {
    let (zones, members, last) = (reader.zones(), reader.members(), status.last_index);
    let found: BTreeMap<u64, _> = status.members.iter().map(|one| (one.node, one)).collect();
    let candidates = members.iter().map(|member| {
        let one = found.get(&member.node);
        let leads = status.leader == Some(member.node);
        let is_near = |has: &u64| *has > 0 && last.saturating_sub(*has) <= BEHIND_MAX;
        let has = one.and_then(|one| one.matched).filter(is_near);
        let has = has.filter(|_| !away.contains(&member.node));
        let candidate = Candidate {
            zone: zones.get(&member.node).cloned().unwrap_or_default(),
            votes: one.is_some_and(|one| one.voter),
            leads,
            witness: member.witness,
            presence: awaited.presence(member.node, if leads { Some(last) } else { has }, last),
        };
        (member.node, candidate)
    });
    let candidates = candidates.collect();
    // Version 0.1 lets nobody vote who learns already: beside it all must.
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
