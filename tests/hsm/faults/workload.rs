//! A write workload that records what was acknowledged, and a checker that compares this history with the HSM's objects.
//!
//! Each thread owns the keys that it generated and has one write in flight. A write in flight at a crash may be applied or not, but
//! atomically; every acknowledged write must be visible. The client retries, so an in-flight write is eventually acknowledged, and must
//! then have been applied exactly once.
//!
//! A check is strict only while a relay keeps the threads from the HSM. Otherwise they could overwrite a lost write first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;

use casemate_client::Client;

use crate::faults::keys::{self, ListedObject};

/// A key as it was acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ExpectedKey {
    label: String,
    /// The private key, if the object is the public one of a pair.
    private: Option<u64>,
    /// Whether the key is checked only for existence: a private key, or a public key whose private key was deleted.
    existence_only: bool,
}

/// A write that was sent and is not yet acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
enum InFlight {
    /// Creates a key or a key pair with this label.
    Generate {
        label: String,
        objects: usize,
    },
    /// Changes an object's label.
    Label {
        object: u64,
        label: String,
    },
    Delete {
        object: u64,
    },
}

/// The writes of all threads.
#[derive(Clone, Debug, Default)]
struct RecordedWrites {
    keys: BTreeMap<u64, ExpectedKey>,
    deleted: BTreeSet<u64>,
    in_flight: BTreeMap<usize, InFlight>,
    /// Calls that failed although the client retries.
    failed: Vec<String>,
}

/// How much a check covered.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CheckCounts {
    pub(crate) objects: usize,
    pub(crate) deleted: usize,
    pub(crate) used: usize,
}

struct Shared {
    client: Client,
    /// The prefix of this workload's labels.
    name: String,
    history: Mutex<RecordedWrites>,
    stop: AtomicBool,
    acknowledged: AtomicU64,
    progress: Condvar,
}

/// Threads that write through one client, and their history.
pub(crate) struct Workload {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Shared {
    fn history(&self) -> std::sync::MutexGuard<'_, RecordedWrites> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a write before it is sent.
    fn begin(&self, thread: usize, change: InFlight) {
        self.history().in_flight.insert(thread, change);
    }

    /// Records a write's result, and returns whether it was acknowledged. A failed write stays in flight forever.
    fn end<T>(
        &self,
        thread: usize,
        result: Result<T, casemate_client::ClientError>,
        record: impl FnOnce(&mut RecordedWrites, T),
    ) -> bool {
        let mut history = self.history();
        match result {
            Ok(value) => {
                history.in_flight.remove(&thread);
                record(&mut history, value);
                self.acknowledged.fetch_add(1, Ordering::Relaxed);
                self.progress.notify_all();
                true
            }
            Err(error) => {
                history.failed.push(error.to_string());
                false
            }
        }
    }

    /// Writes until stopped, or until a write fails.
    fn run(&self, thread: usize) {
        let mut own: Vec<u64> = Vec::new();
        for step in 0_usize.. {
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            let label = format!("{}-{thread}-{step}", self.name);
            // Deletions keep each thread at about twenty keys.
            let done = match (step % 5, own.len()) {
                (0, _) | (_, 0) => self.generate(thread, label, step % 3 == 0, &mut own),
                (4, length) if length > 4 => self.delete(thread, &mut own),
                (_, length) if length > 20 => self.delete(thread, &mut own),
                (_, length) => {
                    let object = own[(step * 7) % length];
                    self.begin(thread, InFlight::Label { object, label: label.clone() });
                    let result = keys::set_label(&self.client, object, &label);
                    self.end(thread, result, |history, ()| {
                        if let Some(key) = history.keys.get_mut(&object) {
                            key.label = label;
                        }
                    })
                }
            };
            if !done {
                return;
            }
        }
    }

    fn generate(&self, thread: usize, label: String, pair: bool, own: &mut Vec<u64>) -> bool {
        let objects = if pair { 2 } else { 1 };
        self.begin(thread, InFlight::Generate { label: label.clone(), objects });
        let known =
            |private, existence_only| ExpectedKey { label: label.clone(), private, existence_only };
        if pair {
            let result = keys::generate_pair(&self.client, &label);
            own.extend(
                result.as_ref().ok().into_iter().flat_map(|(public, private)| [*public, *private]),
            );
            self.end(thread, result, |history, (public, private)| {
                history.keys.insert(public, known(Some(private), false));
                history.keys.insert(private, known(None, true));
            })
        } else {
            let result = keys::generate(&self.client, &label);
            own.extend(result.as_ref().ok());
            self.end(thread, result, |history, number| {
                history.keys.insert(number, known(None, false));
            })
        }
    }

    fn delete(&self, thread: usize, own: &mut Vec<u64>) -> bool {
        let object = own.remove(0);
        self.begin(thread, InFlight::Delete { object });
        let result = keys::delete(&self.client, object);
        self.end(thread, result, |history, ()| {
            history.keys.remove(&object);
            history.deleted.insert(object);
            // Without its private key, a public key cannot be checked by signing.
            for key in history.keys.values_mut().filter(|key| key.private == Some(object)) {
                key.private = None;
                key.existence_only = true;
            }
        })
    }
}

impl Workload {
    /// Starts the threads on a logged-in client. `name` prefixes the labels of their keys.
    pub(crate) fn start(name: &str, client: Client, threads: usize) -> Self {
        let shared = Arc::new(Shared {
            client,
            name: name.to_owned(),
            history: Mutex::default(),
            stop: AtomicBool::new(false),
            acknowledged: AtomicU64::new(0),
            progress: Condvar::new(),
        });
        let threads = (0..threads)
            .map(|thread| {
                let shared = Arc::clone(&shared);
                std::thread::spawn(move || shared.run(thread))
            })
            .collect();
        Self { shared, threads }
    }

    /// Returns the number of acknowledged writes.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Returns the calls that failed.
    pub(crate) fn failed(&self) -> Vec<String> {
        self.shared.history().failed.clone()
    }

    /// Stops the threads after their in-flight calls.
    pub(crate) fn finish(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().unwrap();
        }
    }

    /// Compares the history with the HSM's objects. Returns the coverage, or every violation.
    pub(crate) fn check(&self, checker: &Client) -> Result<CheckCounts, Vec<String>> {
        let before = self.shared.history().clone();
        let seen = keys::list(checker).map_err(|error| vec![error.to_string()])?;
        let after = self.shared.history().clone();
        let mut violations = Vec::new();
        let is_in_flight = |object: u64| {
            [&before, &after].into_iter().flat_map(|history| history.in_flight.values()).any(|change| {
                matches!(change, InFlight::Label { object: found, .. } | InFlight::Delete { object: found } if *found == object)
            })
        };
        let listed: BTreeMap<u64, &ListedObject> =
            seen.iter().map(|seen| (seen.number, seen)).collect();
        let mut checked = CheckCounts::default();
        for (object, key) in &before.keys {
            if is_in_flight(*object) || after.keys.get(object) != Some(key) {
                continue;
            }
            checked.objects += 1;
            match listed.get(object) {
                None => {
                    violations
                        .push(format!("{object} ({}) was acknowledged and is missing", key.label));
                }
                Some(seen) if seen.label != key.label => violations.push(format!(
                    "{object} was acknowledged as {} and is {}",
                    key.label, seen.label
                )),
                Some(_) => {}
            }
        }
        for object in &before.deleted {
            checked.deleted += 1;
            if listed.contains_key(object) {
                violations.push(format!("{object} was acknowledged as deleted and still exists"));
            }
        }
        self.check_unacknowledged(&seen, [&before, &after], &mut violations);
        checked.used = self.use_keys(checker, [&before, &after], &mut violations);
        if violations.is_empty() { Ok(checked) } else { Err(violations) }
    }

    /// An object that was never acknowledged must belong to an in-flight write, applied completely and only once.
    fn check_unacknowledged(
        &self,
        seen: &[ListedObject],
        histories: [&RecordedWrites; 2],
        violations: &mut Vec<String>,
    ) {
        let known = |object: &ListedObject| {
            histories.iter().any(|history| {
                history.keys.contains_key(&object.number)
                    || history.deleted.contains(&object.number)
            })
        };
        let mut unacknowledged: BTreeMap<&str, usize> = BTreeMap::new();
        let ours = |object: &&ListedObject| object.label.starts_with(&self.shared.name);
        for object in seen.iter().filter(ours).filter(|object| !known(object)) {
            *unacknowledged.entry(object.label.as_str()).or_default() += 1;
        }
        for (label, count) in unacknowledged {
            let expected = histories.iter().flat_map(|history| history.in_flight.values()).any(|change| {
                matches!(change, InFlight::Generate { label: found, objects } if found == label && *objects == count)
            });
            // The write may have started and completed since the histories were copied.
            let completed = self.shared.history().keys.values().any(|key| key.label == label);
            if !expected && !completed {
                violations.push(format!("{count} objects {label} match no request"));
            }
        }
    }

    /// Signs with each key pair and encrypts with each AES key, ignoring failures caused by a concurrent deletion.
    fn use_keys(
        &self,
        checker: &Client,
        histories: [&RecordedWrites; 2],
        violations: &mut Vec<String>,
    ) -> usize {
        let [before, after] = histories;
        let mut used = 0;
        for (object, key) in
            before.keys.iter().filter(|(object, key)| after.keys.get(object) == Some(key))
        {
            let result = match key.private {
                Some(private) => keys::sign(checker, (*object, private)),
                None if key.existence_only => continue,
                None => keys::encrypt(checker, *object),
            };
            used += 1;
            let now = self.shared.history().keys.get(object).cloned();
            let deleting = self.shared.history().in_flight.values().any(|change| {
                matches!(change, InFlight::Delete { object: found } if found == object || Some(*found) == key.private)
            });
            if let Err(error) = result
                && now.is_some_and(|now| now.private == key.private)
                && !deleting
            {
                violations.push(format!("{object} ({}) cannot be used: {error}", key.label));
            }
        }
        used
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}
