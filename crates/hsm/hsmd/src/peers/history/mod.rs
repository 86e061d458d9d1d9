//! Detects and fences members that were rolled back or cloned.
//!
//! Raft assumes that a member never forgets a vote or an acknowledged entry, and that it runs only once. **Invariant:**
//! a peer that has seen a member at some disk version never again accepts that member at a lower one, or from a
//! superseded process. Each member sends its process ID (`start`) and its durable disk version in its hello, and before
//! the next request or reply whenever they change. Its peers remember the latest process and the highest version. Two
//! observations are proof:
//!
//! - a hello from a superseded process, on a connection opened after its successor was heard: a clone;
//! - a lower version, on a connection opened after the higher one was heard: a rollback.
//!
//! A delayed message on an older connection proves nothing. Fencing is permanent: node IDs are not reused, so the
//! machine must rejoin as a new HSM.
//!
//! An HSM that was down has not seen the witness's latest version, and with a rolled-back witness it could form a
//! majority that lacks acknowledged writes. HSMs therefore relay the witness's version to each other.
//!
//! Each member's clock offset is remembered too. Otherwise losing an HSM with a correct clock could leave two that
//! disagree, and the cluster's time would jump.
//!
//! The history is stored on disk with the member list, so an HSM that starts from an old snapshot still knows its
//! peers.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use casemate_cluster::daemon::{FenceReason, replaces_stored_members};
use casemate_cluster::runtime::since_boot;
use casemate_hsm::limits::CLOCK_OFF_MS;
use casemate_hsm::{MemberAddress, Reader};
use casemate_keyfile::PendingFile;
use casemate_protocol::messages::Standing;

use crate::clock::Clock;

mod note;

use note::{decode, encode};

const FILE: &str = "members.noted";
/// How many superseded processes are remembered per member.
const STARTS_KEPT: usize = 8;
/// How long after its last message a process may still be running. Members send one each second.
const LIVENESS_WINDOW: Duration = Duration::from_secs(3);

/// Why a member's hello is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HelloError {
    FenceReason(FenceReason),
    /// The hello may only be delayed. The member can retry.
    Unclear,
}

/// One member's history.
#[derive(Clone, Debug, Default)]
struct MemberHistory {
    /// The latest process ID.
    start: Vec<u8>,
    /// Superseded process IDs.
    before: Vec<Vec<u8>>,
    /// The highest disk version seen directly.
    version: u64,
    /// A higher version that another HSM relayed, and when it arrived.
    relayed: Option<(u64, Instant)>,
    /// When the member was last heard, or `None` if not since this process started.
    heard: Option<Instant>,
    /// A process that showed an older disk while the latest one still seemed to run.
    suspect: Vec<u8>,
    /// When that happened. Cleared when the latest process is heard again.
    suspected: Option<Instant>,
    fault: Option<FenceReason>,
    /// The member's last known clock minus this machine's time since boot, in milliseconds. Changes to this machine's
    /// system clock do not affect it.
    clock: Option<i64>,
}

impl MemberHistory {
    fn check_hello(&mut self, standing: &Standing, since: Instant) -> Result<(), HelloError> {
        if let Some(fault) = self.fault {
            return Err(HelloError::FenceReason(fault));
        }
        let below_relayed = self.is_below_relayed(standing);
        if below_relayed && self.relayed.is_some_and(|(_, relayed)| relayed >= since) {
            // The hello may predate the relayed version.
            return Err(HelloError::Unclear);
        }
        let known = !self.start.is_empty();
        let same = !known || self.start == standing.start;
        let first = self.heard.is_none_or(|heard| heard < since);
        if !first && !below_relayed {
            // The member was heard after this connection opened, so the hello may be stale.
            return if same { Ok(()) } else { Err(HelloError::Unclear) };
        }
        let older =
            below_relayed || standing.version < self.version || self.suspect == standing.start;
        if self.before.contains(&standing.start) {
            self.fault = Some(FenceReason::Cloned);
        } else if older {
            let is_running = self.heard.is_some_and(|heard| heard.elapsed() < LIVENESS_WINDOW);
            if !same && is_running {
                // Reject the copy, but spare the running process, which has lost nothing.
                self.suspect.clone_from(&standing.start);
                self.suspected = Some(Instant::now());
                return Err(HelloError::FenceReason(FenceReason::RolledBack));
            }
            self.fault = Some(FenceReason::RolledBack);
        }
        self.fault.map_or(Ok(()), |fault| Err(HelloError::FenceReason(fault)))
    }

    /// Whether another HSM has seen a higher version.
    fn is_below_relayed(&self, standing: &Standing) -> bool {
        self.relayed.is_some_and(|(version, _)| standing.version < version)
    }

    /// The highest version seen directly or relayed.
    fn highest(&self) -> u64 {
        self.relayed.map_or(0, |(version, _)| version).max(self.version)
    }

    fn note(&mut self, standing: &Standing) {
        if self.start != standing.start {
            let before = std::mem::replace(&mut self.start, standing.start.clone());
            if !before.is_empty() {
                self.before.push(before);
            }
            if self.before.len() > STARTS_KEPT {
                self.before.remove(0);
            }
        }
        self.version = self.version.max(standing.version);
        self.mark_heard();
    }

    fn mark_heard(&mut self) {
        self.heard = Some(Instant::now());
        self.suspected = None;
    }

    /// Fences the member if the latest process stayed silent after the older disk appeared.
    fn confirm_suspicion(&mut self) {
        if self.suspected.is_some_and(|since| since.elapsed() >= LIVENESS_WINDOW) {
            self.fault.get_or_insert(FenceReason::RolledBack);
        }
    }
}

#[derive(Default)]
struct Known {
    histories: BTreeMap<u64, MemberHistory>,
    /// The member list, as last stored or received when joining.
    members: Vec<MemberAddress>,
    /// Whether there are unsaved changes.
    changed: bool,
}

/// The histories of all members.
pub(crate) struct PeerHistory {
    directory: PathBuf,
    known: Mutex<Known>,
}

impl PeerHistory {
    /// Loads the stored history. A joining HSM passes the member list that it received.
    pub(crate) fn open(directory: &Path, reader: &Reader, received: Vec<MemberAddress>) -> Self {
        let noted = match std::fs::read(directory.join(FILE)) {
            Ok(bytes) => {
                reader.read_note(&bytes).and_then(|content| decode(content, own_clock()).ok())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Some(Known::default()),
            Err(_) => None,
        };
        let mut known = noted.unwrap_or_else(|| {
            tracing::warn!(file = FILE, "cannot read the peer history: starting a new one");
            Known::default()
        });
        if !received.is_empty() {
            (known.members, known.changed) = (received, true);
        }
        Self { directory: directory.to_owned(), known: Mutex::new(known) }
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a member has ever sent a hello, which shows that it has the cluster's secrets.
    pub(super) fn has_met(&self, member: u64) -> bool {
        self.lock().histories.get(&member).is_some_and(|past| !past.start.is_empty())
    }

    /// Returns the stored member list.
    pub(super) fn members(&self) -> Vec<MemberAddress> {
        self.lock().members.clone()
    }

    /// Checks a member's hello on a connection opened at `since`.
    pub(super) fn greet(
        &self,
        member: u64,
        standing: &Standing,
        since: Instant,
    ) -> Result<(), HelloError> {
        let mut known = self.lock();
        let past = known.histories.entry(member).or_default();
        let verdict = past.check_hello(standing, since);
        if verdict.is_ok() {
            past.note(standing);
        }
        known.changed = true;
        verdict
    }

    /// Records a version update on an open connection. Returns whether the connection may continue.
    pub(super) fn observe(&self, member: u64, standing: &Standing) -> bool {
        let mut known = self.lock();
        let past = known.histories.entry(member).or_default();
        // A member below the relayed version must reconnect, which tells a delay from a rollback.
        let current = past.fault.is_none()
            && past.start == standing.start
            && !past.is_below_relayed(standing);
        if current {
            past.note(standing);
        }
        known.changed = true;
        current
    }

    /// Records a message from a process. Returns whether that is the member's latest process, and it is not fenced.
    pub(super) fn hear(&self, member: u64, start: &[u8]) -> bool {
        let mut known = self.lock();
        let Some(past) = known.histories.get_mut(&member) else { return true };
        let current = past.fault.is_none() && past.start == start;
        if current {
            past.mark_heard();
        }
        current
    }

    /// Records a member's disk version as relayed by another HSM.
    pub(super) fn record_relayed(&self, member: u64, version: u64) {
        let mut known = self.lock();
        let past = known.histories.entry(member).or_default();
        if version > past.highest() {
            past.relayed = Some((version, Instant::now()));
            known.changed = true;
        }
    }

    /// Whether any of these members was heard recently.
    pub(super) fn hears_one_of(&self, members: &[u64]) -> bool {
        let known = self.lock();
        let mut heard = members.iter().filter_map(|member| known.histories.get(member)?.heard);
        heard.any(|heard| heard.elapsed() < LIVENESS_WINDOW)
    }

    /// Returns a member's highest known disk version.
    pub(super) fn version(&self, member: u64) -> u64 {
        self.lock().histories.get(&member).map_or(0, MemberHistory::highest)
    }

    /// Records how far some members' clocks are ahead of this machine's, in milliseconds, and returns that for every
    /// member that has ever answered. `own` is [`own_clock`].
    pub(super) fn compare_clocks(&self, found: &[(u64, i64)], own: i64) -> Vec<(u64, i64)> {
        let mut known = self.lock();
        for (node, ahead) in found {
            let clock = ahead.saturating_add(own);
            let before = known.histories.entry(*node).or_default().clock.replace(clock);
            known.changed |= before.is_none_or(|before| before.abs_diff(clock) >= CLOCK_OFF_MS);
        }
        let ahead = |past: &MemberHistory| past.clock.map(|clock| clock.saturating_sub(own));
        known.histories.iter().filter_map(|(node, past)| Some((*node, ahead(past)?))).collect()
    }

    /// Returns the fenced members.
    pub(super) fn faults(&self) -> Vec<(u64, FenceReason)> {
        let mut known = self.lock();
        known.histories.values_mut().for_each(MemberHistory::confirm_suspicion);
        known.histories.iter().filter_map(|(node, past)| Some((*node, past.fault?))).collect()
    }

    /// Saves any changes. An HSM without peers stores nothing.
    pub(super) fn store(&self, reader: &Reader) -> io::Result<()> {
        let content = {
            let mut known = self.lock();
            let members = reader.members();
            if replaces_stored_members(&known.members, &members, reader.last_member()) {
                known.histories.retain(|node, _| members.iter().any(|member| member.node == *node));
                (known.members, known.changed) = (members, true);
            }
            if !known.changed || known.members.len() < 2 {
                return Ok(());
            }
            known.changed = false;
            encode(&known, own_clock())
        };
        let written = self.write(&reader.note(&content));
        if written.is_err() {
            self.lock().changed = true;
        }
        written
    }

    fn write(&self, bytes: &[u8]) -> io::Result<()> {
        PendingFile::create(&self.directory.join(FILE), 0o600)?.commit(bytes)
    }
}

/// Returns the system clock minus the time since boot, in milliseconds.
pub(super) fn own_clock() -> i64 {
    let since = i128::try_from(since_boot().as_millis()).unwrap_or(i128::MAX);
    i64::try_from(i128::from(Clock::machine().0).saturating_sub(since)).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standing(start: u8, version: u64) -> Standing {
        Standing { start: vec![start; 16], version, ..Standing::default() }
    }

    fn history() -> PeerHistory {
        PeerHistory { directory: PathBuf::new(), known: Mutex::default() }
    }

    /// A hello on a new connection.
    fn greet(history: &PeerHistory, start: u8, version: u64) -> Result<(), HelloError> {
        history.greet(2, &standing(start, version), Instant::now())
    }

    /// Moves the member's last message into the past.
    fn wait(history: &PeerHistory) {
        let mut known = history.lock();
        let past = known.histories.get_mut(&2).unwrap();
        let earlier = |time: Instant| time.checked_sub(2 * LIVENESS_WINDOW);
        past.heard = past.heard.and_then(earlier);
        past.suspected = past.suspected.and_then(earlier);
    }

    #[test]
    fn an_unreachable_members_clock_offset_is_remembered() {
        const HOUR: i64 = 3_600_000;
        let (history, own) = (history(), 1_000_000);
        history.compare_clocks(&[(2, 3), (3, HOUR)], own);
        assert_eq!(history.compare_clocks(&[(3, HOUR + 1)], own), [(2, 3), (3, HOUR + 1)]);
        // This machine's clock was set back by an hour.
        let ahead = [(2, HOUR + 3), (3, 2 * HOUR + 1)];
        assert_eq!(history.compare_clocks(&[], own - HOUR), ahead);
        // The machine rebooted, and its clock is unchanged.
        let noted = encode(&history.lock(), own - HOUR);
        *history.lock() = decode(&noted, own + 5).unwrap();
        assert_eq!(history.compare_clocks(&[], own + 5), ahead);
    }

    #[test]
    fn a_restart_with_the_same_disk_is_accepted() {
        let history = history();
        assert_eq!(greet(&history, 1, 5), Ok(()));
        assert!(history.observe(2, &standing(1, 9)));
        assert_eq!(greet(&history, 2, 9), Ok(()));
        assert_eq!(greet(&history, 3, 12), Ok(()));
        assert!(history.hear(2, &[3; 16]) && !history.hear(2, &[2; 16]));
    }

    #[test]
    fn a_rolled_back_disk_is_fenced_permanently() {
        let history = history();
        assert_eq!(greet(&history, 1, 5), Ok(()));
        assert!(history.observe(2, &standing(1, 9)));
        wait(&history);
        assert_eq!(greet(&history, 2, 8), Err(HelloError::FenceReason(FenceReason::RolledBack)));
        // Later writes do not lift the fence.
        assert_eq!(greet(&history, 3, 99), Err(HelloError::FenceReason(FenceReason::RolledBack)));
        assert_eq!(history.faults(), [(2, FenceReason::RolledBack)]);
        assert!(!history.observe(2, &standing(1, 10)));
    }

    #[test]
    fn a_stale_copy_does_not_fence_the_running_process() {
        let history = history();
        assert_eq!(greet(&history, 1, 9), Ok(()));
        assert_eq!(greet(&history, 2, 8), Err(HelloError::FenceReason(FenceReason::RolledBack)));
        assert!(history.observe(2, &standing(1, 10)), "the running process continues");
        assert_eq!(greet(&history, 2, 99), Err(HelloError::FenceReason(FenceReason::RolledBack)));
        assert!(history.faults().is_empty());
        // The first process falls silent: its last message had only been in transit.
        wait(&history);
        assert_eq!(history.faults(), [(2, FenceReason::RolledBack)]);
        assert_eq!(greet(&history, 2, 99), Err(HelloError::FenceReason(FenceReason::RolledBack)));
    }

    #[test]
    fn older_process_is_fenced_as_a_clone() {
        let history = history();
        assert_eq!(greet(&history, 1, 5), Ok(()));
        assert_eq!(greet(&history, 2, 5), Ok(()));
        // A delayed message only closes its connection.
        assert!(!history.observe(2, &standing(1, 6)));
        assert!(history.faults().is_empty());
        assert_eq!(greet(&history, 1, 6), Err(HelloError::FenceReason(FenceReason::Cloned)));
        assert_eq!(greet(&history, 2, 7), Err(HelloError::FenceReason(FenceReason::Cloned)));
    }

    #[test]
    fn reordered_hellos_do_not_fence() {
        let history = history();
        let began = Instant::now();
        assert_eq!(greet(&history, 1, 9), Ok(()));
        // An earlier hello from the same process, on a slower connection.
        assert_eq!(history.greet(2, &standing(1, 7), began), Ok(()));
        assert_eq!(history.greet(2, &standing(2, 7), began), Err(HelloError::Unclear));
        assert!(history.faults().is_empty());
    }

    /// This HSM was down while another HSM and the witness committed writes.
    #[test]
    fn a_relayed_version_detects_a_rollback() {
        let history = history();
        assert_eq!(greet(&history, 1, 5), Ok(()));
        let began = Instant::now();
        history.record_relayed(2, 9);
        history.record_relayed(2, 7);
        assert_eq!(history.version(2), 9);
        // This hello may predate the relayed version.
        assert_eq!(history.greet(2, &standing(1, 8), began), Err(HelloError::Unclear));
        assert!(!history.observe(2, &standing(1, 8)) && history.faults().is_empty());
        assert!(history.observe(2, &standing(1, 9)));
        assert_eq!(greet(&history, 1, 9), Ok(()));
        // This one cannot, whatever was heard on other connections.
        assert_eq!(greet(&history, 1, 8), Err(HelloError::FenceReason(FenceReason::RolledBack)));
    }

    #[test]
    fn the_stored_history_round_trips() {
        let history = history();
        assert_eq!(greet(&history, 1, 9), Ok(()));
        history.lock().histories.entry(3).or_default().fault = Some(FenceReason::Cloned);
        let member = |node| MemberAddress {
            node,
            peer_address: "a:1".to_owned(),
            identity: [7; 32],
            witness: node == 3,
        };
        history.lock().members = vec![member(2), member(3)];
        let content = encode(&history.lock(), 0);
        let again = PeerHistory {
            directory: PathBuf::new(),
            known: Mutex::new(decode(&content, 0).unwrap()),
        };
        assert_eq!(again.members(), history.members());
        assert_eq!(again.faults(), [(3, FenceReason::Cloned)]);
        assert_eq!(greet(&again, 2, 8), Err(HelloError::FenceReason(FenceReason::RolledBack)));
        for length in 0..content.len() {
            assert!(decode(&content[..length], 0).is_err(), "{length}");
        }
    }
}
