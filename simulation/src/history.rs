//! The clients' operation history, partitioned by object, and its linearizability check.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::linearizability::models::{
    Object, ObjectAnswer, ObjectOperation, Setting, SettingOperation, User, UserAnswer,
    UserOperation,
};
use crate::linearizability::{Entry, Model, NotLinearizable, check};

/// An operation and its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// On the object with this name.
    Object(u64, ObjectOperation),
    /// On the user with this number.
    User(u64, UserOperation),
    /// On the setting.
    Setting(SettingOperation),
}

/// An operation's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Of an object operation.
    Object(ObjectAnswer),
    /// Of a user operation.
    User(UserAnswer),
    /// Of a setting operation.
    Setting(Option<u64>),
}

#[derive(Default)]
struct State {
    clock: u64,
    objects: BTreeMap<u64, Vec<Entry<Object>>>,
    users: BTreeMap<u64, Vec<Entry<User>>>,
    setting: Vec<Entry<Setting>>,
    known: u64,
    unknown: u64,
}

/// An operation history. Clones share their state.
#[derive(Clone, Default)]
pub struct OperationHistory(Arc<Mutex<State>>);

/// The part of a history that is not linearizable.
#[derive(Debug, thiserror::Error)]
pub enum Wrong {
    /// An object's operations.
    #[error("object {0}: {1}")]
    Object(u64, NotLinearizable),
    /// A user's operations.
    #[error("user {0}: {1}")]
    User(u64, NotLinearizable),
    /// The setting's operations.
    #[error("the setting: {0}")]
    Setting(NotLinearizable),
}

impl OperationHistory {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an invocation, and returns its logical time.
    #[must_use]
    pub fn call(&self) -> u64 {
        let mut state = self.state();
        state.clock += 1;
        state.clock
    }

    /// Records an operation's result. A result of the wrong kind counts as unknown.
    pub fn returned(&self, called: u64, operation: Operation, answer: Option<Answer>) {
        let mut state = self.state();
        state.clock += 1;
        let at = state.clock;
        if answer.is_some() {
            state.known += 1;
        } else {
            state.unknown += 1;
        }
        match operation {
            Operation::Object(name, operation) => {
                let returned = match answer {
                    Some(Answer::Object(answer)) => Some((at, answer)),
                    _ => None,
                };
                let entry = Entry { called, returned, operation };
                state.objects.entry(name).or_default().push(entry);
            }
            Operation::User(number, operation) => {
                let returned = match answer {
                    Some(Answer::User(answer)) => Some((at, answer)),
                    _ => None,
                };
                let entry = Entry { called, returned, operation };
                state.users.entry(number).or_default().push(entry);
            }
            Operation::Setting(operation) => {
                let returned = match answer {
                    Some(Answer::Setting(answer)) => Some((at, answer)),
                    _ => None,
                };
                state.setting.push(Entry { called, returned, operation });
            }
        }
    }

    /// Returns the history of a backup taken within this interval. Operations in flight then have an unknown outcome,
    /// and later ones are dropped.
    #[must_use]
    pub fn as_of(&self, taken: (u64, u64)) -> Self {
        fn cut<M: Model + Clone>(entries: &[Entry<M>], taken: (u64, u64)) -> Vec<Entry<M>> {
            let before = entries.iter().filter(|entry| entry.called < taken.1).cloned();
            let unknown = |mut entry: Entry<M>| {
                entry.returned = entry.returned.filter(|(at, _)| *at < taken.0);
                entry
            };
            before.map(unknown).collect()
        }
        let state = self.state();
        let objects = state.objects.iter().map(|(name, entries)| (*name, cut(entries, taken)));
        let users = state.users.iter().map(|(number, entries)| (*number, cut(entries, taken)));
        Self(Arc::new(Mutex::new(State {
            clock: state.clock,
            objects: objects.collect(),
            users: users.collect(),
            setting: cut(&state.setting, taken),
            known: 0,
            unknown: 0,
        })))
    }

    /// Returns the numbers of operations with known and unknown outcomes.
    #[must_use]
    pub fn counts(&self) -> (u64, u64) {
        let state = self.state();
        (state.known, state.unknown)
    }

    /// Checks each partition for linearizability.
    ///
    /// # Errors
    /// [`Wrong`] for the first that fails.
    pub fn check(&self) -> Result<(), Wrong> {
        let state = self.state();
        for (name, entries) in &state.objects {
            check(entries).map_err(|refused| Wrong::Object(*name, refused))?;
        }
        for (number, entries) in &state.users {
            check(entries).map_err(|refused| Wrong::User(*number, refused))?;
        }
        check(&state.setting).map_err(Wrong::Setting)
    }
}
