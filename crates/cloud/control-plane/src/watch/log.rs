//! Decides which entries of a service cluster's management log become events, and which of them are
//! changes that the installation did not make. This module has no I/O.
//!
//! The log shows what a comparison of the state cannot: a user who was deleted and created again, a
//! password that was reset, and any change that was undone before the next comparison.
//!
//! The installation and a thief log in as the same admin, so only the entries themselves tell the
//! two apart. The installation uses its admin for two things. The setup creates the crypto users. A
//! rotation sets the passwords of `admin`, `control-plane` and `kms` in that order, and may then
//! renew the certificate and remove foreign recipients, each once. A thief who has only the admin's
//! password cannot imitate that sequence unnoticed, because KMS loses its login. A note in the
//! database could name the rotation's entries more exactly, but a restore can lose the note, and
//! rotations of earlier releases have left none.

use std::collections::BTreeMap;

use casemate_sdk::Role;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::comparison::Difference;
use super::recipients::NOBODY;
use super::state::fingerprint;
use crate::access::service::{CONTROL_PLANE_USER, KMS_USER};
use crate::access::service_admin::ADMIN;

const ADMIN_TARGET: &str = "admin:admin";
const CONTROL_PLANE_TARGET: &str = "crypto-user:control-plane";
const KMS_TARGET: &str = "crypto-user:kms";

const OBJECT_OPERATIONS: [&str; 3] = ["create-object", "change-object", "delete-object"];
/// Below feature level 2, the management log also has these.
const LOGIN_OPERATIONS: [&str; 3] = ["accept-password", "refuse-password", "log-out"];
/// The operations that give nobody access. A token counts only through the change that it approves.
const HARMLESS_OPERATIONS: [&str; 5] = [
    "activate-cluster",
    "raise-feature-level",
    "rotate-masking-key",
    "generate-quorum-token",
    "delete-quorum-tokens",
];

/// How long the rest of a rotation's password changes may take to follow the first.
const PASSWORDS_MS: u64 = 20_000;
/// How long a rotation may take from the passwords to the certificate and the recipients.
const ROTATION_TAIL_MS: u64 = 300_000;
/// How many changes are kept with their description.
const DESCRIBED_MAX: usize = 5;

/// Whether `rotate credentials` can explain a change of passwords, according to the credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rotations {
    None,
    UnderWay,
    Finished,
}

/// One entry of the log.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Entry {
    pub(super) number: u64,
    time_ms: u64,
    pub(super) time: String,
    pub(super) hsm: String,
    pub(super) user: String,
    pub(super) role: String,
    /// A name, or the number of an operation that this release does not know.
    pub(super) operation: Value,
    pub(super) target: String,
    pub(super) source: String,
    pub(super) error_code: u32,
    #[serde(skip)]
    fingerprint: String,
}

impl Entry {
    /// Reads a line of the log's export.
    pub(super) fn parse(line: &str) -> serde_json::Result<Self> {
        Ok(Self { fingerprint: fingerprint(line.as_bytes()), ..serde_json::from_str(line)? })
    }

    fn operation(&self) -> &str {
        self.operation.as_str().unwrap_or("an unknown operation")
    }

    fn is_by_own_crypto_user(&self) -> bool {
        self.role == Role::CryptoUser.name()
            && [KMS_USER, CONTROL_PLANE_USER].contains(&&*self.user)
    }

    fn is_left_out(&self) -> bool {
        LOGIN_OPERATIONS.contains(&self.operation())
            || self.is_by_own_crypto_user() && OBJECT_OPERATIONS.contains(&self.operation())
    }

    /// The target is shortened and escaped, because a thief can choose a key's label.
    fn change(&self) -> Change {
        let target = format!("{:.80}", self.target);
        let what = format!("{} {} by {}", self.operation(), target.escape_debug(), self.user);
        Change { number: self.number, what }
    }
}

/// Identifies an entry. A number alone does not, because a restored cluster uses numbers again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) number: u64,
    time_ms: u64,
    fingerprint: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Change {
    number: u64,
    what: String,
}

/// The changes that the installation did not make, and that the operator has not accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Changes {
    count: u64,
    newest: Vec<Change>,
}

impl Changes {
    fn add(&mut self, change: Change) {
        self.count += 1;
        self.newest.push(change);
        self.newest.drain(..self.newest.len().saturating_sub(DESCRIBED_MAX));
    }

    fn append(&mut self, other: Self) {
        let count = self.count + other.count;
        other.newest.into_iter().for_each(|change| self.add(change));
        self.count = count;
    }

    /// Sums the changes up as one difference. The name has the newest change's number, so that an
    /// acceptance covers no change that the operator has not seen.
    pub(super) fn difference(&self, cluster: &str) -> Option<Difference> {
        let newest = self.newest.last()?;
        let described = self.newest.iter().map(|it| format!("{} (entry {})", it.what, it.number));
        let mut what = format!("the log has {}", Vec::from_iter(described).join(", "));

        let more = self.count.saturating_sub(self.newest.len() as u64);
        if more > 0 {
            what = format!("{what}, and {more} earlier changes");
        }
        let name = format!("{cluster}/log/{}", newest.number);
        Some(Difference { name, what, identity: String::new() })
    }
}

/// The fingerprints of the entries that last changed each user, and the recipients. The cluster's
/// state shows only names, so these entries tell a user from a later one of the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastChanges {
    /// By `ROLE:NAME`.
    users: BTreeMap<String, String>,
    pub(super) recipients: String,
}

impl LastChanges {
    pub(super) fn of_user(&self, role: &str, name: &str) -> String {
        self.users.get(&format!("{role}:{name}")).cloned().unwrap_or_default()
    }

    fn note(&mut self, entry: &Entry) {
        let user = entry.target.split(',').next().unwrap_or_default();
        match (entry.operation(), entry.target.as_str()) {
            _ if entry.error_code != 0 => {}
            // A rotation must not end the acceptance of, for example, the admin's approval key.
            ("change-password", ADMIN_TARGET | CONTROL_PLANE_TARGET | KMS_TARGET) => {}
            ("create-user" | "change-password" | "change-user-keys", _) => {
                self.users.insert(user.into(), entry.fingerprint.clone());
            }
            ("delete-user", _) => drop(self.users.remove(user)),
            ("name-recipients", _) => self.recipients.clone_from(&entry.fingerprint),
            _ => {}
        }
    }
}

/// The changes that may follow a rotation's passwords, each at most once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct RotationTail {
    may_renew: bool,
    may_remove_recipients: bool,
}

/// What must become an event.
#[derive(Debug)]
pub(super) enum Export {
    Entry(Box<Entry>),
    /// The entries from `first` to `last` were overwritten before they were read.
    Gap {
        first: u64,
        last: u64,
    },
}

/// How far a cluster's log has been read, and what it has shown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The last entry that was read. Its number is 0 before the first.
    pub(super) last: Position,
    /// While the log of a restored cluster is read again: the last entry that was read before.
    rewound_from: Option<Position>,
    /// Password changes that may be the beginning of a rotation.
    undecided: Changes,
    /// The targets of the last two of those changes, and the time of the last.
    undecided_targets: [String; 2],
    undecided_ms: u64,
    /// When a rotation last finished changing the passwords.
    rotated_ms: Option<u64>,
    /// What that rotation may still do.
    #[serde(default)]
    tail: RotationTail,
    /// Whether someone else than a rotation last set the recipients.
    #[serde(default)]
    has_foreign_recipients: bool,
    pub(super) foreign: Changes,
    #[serde(default)]
    pub(super) last_changes: LastChanges,
}

impl Progress {
    /// The number after which to ask for entries. The answer then repeats the last entry that was
    /// read, which shows whether the log is still the same.
    pub(super) const fn ask_after(&self) -> u64 {
        self.last.number.saturating_sub(1)
    }

    /// Returns the new entries of `page`, which begins after [`Self::ask_after`]. Returns `None` if
    /// the log no longer has the last entry that was read, as after a restore.
    pub(super) fn continuation<'a>(&self, page: &'a [Entry]) -> Option<&'a [Entry]> {
        match page.split_first() {
            _ if self.last.number == 0 => Some(page),
            Some((first, _)) if first.number > self.last.number => Some(page),
            Some((first, rest)) if first.fingerprint == self.last.fingerprint => Some(rest),
            _ => None,
        }
    }

    /// Starts again at the log's beginning, because it is not known where a restored cluster's log
    /// departs from the log that was read.
    pub(super) fn rewind(&mut self) {
        let last = std::mem::take(&mut self.last);
        self.rewound_from.get_or_insert(last);
    }

    /// Advances over `entries`, and returns what must become events.
    pub(super) fn read(&mut self, entries: &[Entry], rotations: Rotations) -> Vec<Export> {
        let mut exports = Vec::new();
        for entry in entries {
            exports.extend(self.gap_before(entry));
            let Entry { number, time_ms, .. } = *entry;
            self.last = Position { number, time_ms, fingerprint: entry.fingerprint.clone() };
            self.last_changes.note(entry);

            // What a cluster logs after its restore is later than anything that was read before.
            self.rewound_from.take_if(|it| number > it.number || time_ms > it.time_ms);
            if self.rewound_from.is_none() && !entry.is_left_out() {
                self.judge(entry, rotations);
                exports.push(Export::Entry(Box::new(entry.clone())));
            }
        }
        exports
    }

    /// Call this at the log's end, with the cluster's time. Password changes that no rotation has
    /// completed then count as foreign. An interrupted rotation may be resumed at any time, so they
    /// stay undecided while one is under way.
    pub(super) fn reach_end(&mut self, now_ms: u64, rotations: Rotations) {
        self.rewound_from = None;

        let is_overdue = now_ms.saturating_sub(self.undecided_ms) > PASSWORDS_MS;
        if is_overdue && rotations != Rotations::UnderWay {
            self.foreign.append(std::mem::take(&mut self.undecided));
            self.undecided_targets = Default::default();
        }
    }

    /// A gap counts as a foreign change, because a thief can flood the log to overwrite an entry.
    /// The exception is a log that was full before it was first read.
    fn gap_before(&mut self, entry: &Entry) -> Option<Export> {
        let read = self.last.number.max(self.rewound_from.as_ref().map_or(0, |it| it.number));
        let first = read + 1;
        let last = entry.number.checked_sub(1).filter(|last| *last >= first)?;

        if read > 0 {
            let what = format!("a gap of {} overwritten entries", last - read);
            self.foreign.add(Change { number: last, what });

            // The lost entries may have changed any user, and the recipients.
            self.last_changes.users.clear();
            self.last_changes.recipients.clone_from(&entry.fingerprint);
        }
        Some(Export::Gap { first, last })
    }

    fn judge(&mut self, entry: &Entry, rotations: Rotations) {
        // An entry without a user comes from the provider port, or from the HSMs themselves.
        let operation = entry.operation();
        if entry.error_code != 0
            || entry.user.is_empty()
            || HARMLESS_OPERATIONS.contains(&operation)
        {
            return;
        }

        let is_by_admin = entry.user == ADMIN && entry.role == Role::Admin.name();
        let may_rotate = is_by_admin && rotations != Rotations::None;
        let follows_passwords = may_rotate
            && self
                .rotated_ms
                .is_some_and(|at| entry.time_ms.saturating_sub(at) < ROTATION_TAIL_MS);

        match (operation, entry.target.as_str()) {
            // A user can be created again only after a deletion, which is foreign.
            ("create-user", CONTROL_PLANE_TARGET | KMS_TARGET) if is_by_admin => {}
            // A merge brings keys back.
            ("import-replica", _) if entry.is_by_own_crypto_user() => {}
            ("change-password", ADMIN_TARGET | CONTROL_PLANE_TARGET) if may_rotate => {
                self.undecided.add(entry.change());
                self.undecided_targets.swap(0, 1);
                self.undecided_targets[1].clone_from(&entry.target);
                self.undecided_ms = entry.time_ms;
            }
            ("change-password", KMS_TARGET)
                if may_rotate && self.undecided_targets == [ADMIN_TARGET, CONTROL_PLANE_TARGET] =>
            {
                self.undecided = Changes::default();
                self.undecided_targets = Default::default();
                self.rotated_ms = Some(entry.time_ms);
                self.tail = RotationTail {
                    may_renew: true,
                    may_remove_recipients: self.has_foreign_recipients,
                };
            }
            ("renew-certificate", _) if follows_passwords && self.tail.may_renew => {
                self.tail.may_renew = false;
            }
            // The entry has no key. If a thief has chosen this name, the comparison finds the key.
            ("name-recipients", NOBODY) if follows_passwords && self.tail.may_remove_recipients => {
                self.tail.may_remove_recipients = false;
                self.has_foreign_recipients = false;
            }
            ("name-recipients", _) => {
                self.has_foreign_recipients = true;
                self.foreign.add(entry.change());
            }
            _ => self.foreign.add(entry.change()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const SETUP: [&str; 4] = [
        ": add-hsm hsm-a",
        ": activate-cluster ",
        "admin:admin create-user crypto-user:control-plane",
        "admin:admin create-user crypto-user:kms",
    ];
    const ROTATION: [&str; 4] = [
        "admin:admin change-password admin:admin",
        "admin:admin change-password crypto-user:control-plane",
        "admin:admin change-password crypto-user:kms",
        "admin:admin renew-certificate certificate 00",
    ];
    const RECIPIENT: &str = "admin:admin name-recipients nobody";
    const KEY: &str = "crypto-user:kms create-object 0x01";
    const THEFT: &str = "admin:admin create-user admin:eve";

    /// Builds entries from lines of the form `ROLE:USER OPERATION TARGET`, one second apart.
    fn entries(first: u64, first_second: u64, lines: &[&str]) -> Vec<Entry> {
        let entry = |(index, line): (u64, &&str)| {
            let words = Vec::from_iter(line.splitn(3, ' '));
            let (role, user) = words[0].split_once(':').unwrap();
            let line = json!({
                "number": first + index, "time_ms": (first_second + index) * 1_000, "time": "",
                "hsm": "hsm-a", "user": user, "role": role, "operation": words[1],
                "target": words[2], "source": "", "error_code": 0,
            });
            Entry::parse(&line.to_string()).unwrap()
        };
        (0..).zip(lines).map(entry).collect()
    }

    fn numbers(exports: &[Export]) -> Vec<String> {
        let number = |export: &Export| match export {
            Export::Entry(entry) => entry.number.to_string(),
            Export::Gap { first, last } => format!("gap {first}-{last}"),
        };
        exports.iter().map(number).collect()
    }

    /// The number of foreign changes, long after the last of `lines`.
    fn foreign(lines: &[&str], rotations: Rotations) -> u64 {
        let mut progress = Progress::default();
        progress.read(&entries(1, 1, lines), rotations);
        progress.reach_end(u64::MAX, rotations);
        progress.foreign.count
    }

    #[test]
    fn the_installations_work_on_objects_is_left_out_and_anybody_elses_is_not() {
        let lines = [KEY, "crypto-user:eve create-object 0x02", "admin:admin log-out ", SETUP[0]];
        let mut progress = Progress::default();
        assert_eq!(numbers(&progress.read(&entries(1, 1, &lines), Rotations::None)), ["2", "4"]);
        assert_eq!(progress.foreign.difference("s").unwrap().name, "s/log/2");
    }

    #[test]
    fn a_setup_a_merge_and_a_resumed_rotation_are_the_installations_own() {
        let merge = ["crypto-user:kms import-replica 0x01 of a clone"];
        let lines = [&SETUP[..], &merge, &ROTATION[..1], &ROTATION[..2], &ROTATION].concat();
        assert_eq!(foreign(&lines, Rotations::Finished), 0);
        assert_eq!(foreign(&ROTATION[..2], Rotations::UnderWay), 0);
    }

    #[test]
    fn a_change_that_leaves_no_difference_in_the_state_is_foreign() {
        for (lines, count) in [
            (&[THEFT, "admin:admin delete-user admin:eve"][..], 2),
            (&["admin:admin delete-user crypto-user:kms", SETUP[3]], 1),
            (&[ROTATION[0], ROTATION[0]], 2),
            (&[ROTATION[1]], 1),
            (&[ROTATION[2]], 1),
            (&["admin:admin change-password crypto-user:kms, overlap 60 s"], 1),
            (&["crypto-user:kms export-replica 0x01"], 1),
            (&[ROTATION[3], RECIPIENT], 2),
        ] {
            assert_eq!(foreign(lines, Rotations::Finished), count, "{lines:?}");
        }
        assert_eq!(foreign(&ROTATION, Rotations::None), 4);
        assert_eq!(foreign(&[&ROTATION[..], &ROTATION[2..3]].concat(), Rotations::Finished), 1);
    }

    #[test]
    fn a_rotation_excuses_one_renewal_and_the_removal_of_foreign_recipients_and_no_more() {
        for (before, after, count) in [
            (&[][..], &[RECIPIENT][..], 1),
            (&[], &[RECIPIENT, RECIPIENT], 2),
            (&[], &[ROTATION[3]], 1),
            (&[RECIPIENT], &[RECIPIENT], 1),
            (&[RECIPIENT], &[RECIPIENT, RECIPIENT], 2),
        ] {
            let lines = [before, &ROTATION, after].concat();
            assert_eq!(foreign(&lines, Rotations::Finished), count, "{lines:?}");
        }
    }

    #[test]
    fn a_users_last_change_follows_its_passwords_and_keys_but_not_a_rotation() {
        let is_changed = |name: &str, first: u64, lines: &[&str]| {
            let mut progress = Progress::default();
            let start = [THEFT, "admin:admin change-user-keys admin:admin, quorum key 00"];
            progress.read(&entries(1, 1, &start), Rotations::Finished);
            let before = progress.last_changes.of_user("admin", name);
            progress.read(&entries(first, 3, lines), Rotations::Finished);
            progress.last_changes.of_user("admin", name) != before
        };

        assert!(is_changed("eve", 3, &["admin:admin delete-user admin:eve", THEFT]));
        assert!(is_changed("eve", 3, &["admin:admin change-password admin:eve, overlap 9 s"]));
        assert!(is_changed(
            "admin",
            3,
            &["admin:admin change-user-keys admin:admin, quorum key 01"]
        ));
        assert!(is_changed("eve", 9, &[KEY]));
        assert!(!is_changed("eve", 3, &ROTATION) && !is_changed("admin", 3, &ROTATION));
    }

    #[test]
    fn a_password_change_waits_for_the_rest_of_a_rotation_and_no_later_rotation_excuses_it() {
        let mut progress = Progress::default();
        progress.read(&entries(1, 1, &ROTATION[..1]), Rotations::Finished);
        progress.reach_end(1_000 + PASSWORDS_MS, Rotations::Finished);
        assert_eq!(progress.foreign.count, 0);

        progress.reach_end(1_001 + PASSWORDS_MS, Rotations::Finished);
        progress.read(&entries(2, 60, &ROTATION), Rotations::UnderWay);
        assert_eq!(progress.foreign.count, 1);
    }

    #[test]
    fn a_refused_change_is_exported_and_is_not_foreign() {
        let mut refused = entries(1, 1, &[THEFT]);
        refused[0].error_code = 230;
        let mut progress = Progress::default();
        assert_eq!(numbers(&progress.read(&refused, Rotations::None)), ["1"]);
        assert_eq!(progress.foreign.count, 0);
    }

    #[test]
    fn a_gap_is_exported_and_is_foreign_unless_it_precedes_the_first_reading() {
        let mut progress = Progress::default();
        assert_eq!(numbers(&progress.read(&entries(5, 5, &[KEY]), Rotations::None)), ["gap 1-4"]);
        assert_eq!(progress.foreign.count, 0);

        let page = entries(9, 9, &[KEY]);
        let new = progress.continuation(&page).unwrap();
        assert_eq!(numbers(&progress.read(new, Rotations::None)), ["gap 6-8"]);
        assert!(progress.foreign.difference("s").unwrap().what.contains("a gap of 3"));
    }

    #[test]
    fn after_a_restore_only_the_new_entries_are_exported_although_their_numbers_were_used() {
        let before = entries(1, 1, &[KEY, THEFT, KEY, KEY]);
        let mut progress = Progress::default();
        progress.read(&before, Rotations::None);
        progress.foreign = Changes::default();
        assert!(progress.continuation(&before[3..]).unwrap().is_empty());

        // The restored log has lost its first entry to age, and its last two to the restore.
        let restored = [&before[1..2], &entries(3, 60, &[SETUP[0], KEY, SETUP[0]])].concat();
        assert!(progress.continuation(&[]).is_none());
        assert!(progress.continuation(&restored[2..]).is_none());

        progress.rewind();
        assert_eq!(numbers(&progress.read(&restored, Rotations::None)), ["3", "5"]);
        assert_eq!(progress.foreign.count, 0);
    }

    #[test]
    fn a_flood_of_changes_is_summed_up_and_escaped() {
        let mut progress = Progress::default();
        progress.read(&entries(1, 1, &["admin:admin change-object a\nb"; 8]), Rotations::None);
        let Difference { name, what, .. } = progress.foreign.difference("s").unwrap();
        assert_eq!(name, "s/log/8");
        assert!(what.ends_with("a\\nb by admin (entry 8), and 3 earlier changes"), "{what}");
    }
}
