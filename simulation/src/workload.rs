//! The clients' workload: operations on shared objects, users and a setting, recorded in the history.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::client::{Client, Consistency};
use crate::history::{Operation, OperationHistory};
use crate::linearizability::models::{ObjectOperation, SettingOperation, UserOperation};
use crate::random::Random;
use crate::world::World;

/// Clients choose among this many of the newest objects.
const NAMES: u64 = 4;
const USERS: u64 = 3;
/// The size of each client's private range of names. These test read-your-writes without a read barrier.
const OWN_NAMES: u64 = 1_000_000;

#[derive(Clone)]
struct State {
    /// The newest name in the shared range and in each private one.
    names: BTreeMap<u64, u64>,
    /// The two newest passwords of each user.
    passwords: BTreeMap<u64, [u64; 2]>,
    values: u64,
    over: bool,
    running: u64,
}

/// The state that a seed's clients share. Clones share it.
#[derive(Clone)]
pub struct Workload {
    world: World,
    history: OperationHistory,
    state: Arc<Mutex<State>>,
}

impl Workload {
    /// Creates a workload without clients.
    #[must_use]
    pub fn new(world: &World, history: &OperationHistory) -> Self {
        let state = State {
            names: BTreeMap::new(),
            passwords: BTreeMap::new(),
            values: 0,
            over: false,
            running: 0,
        };
        let state = Arc::new(Mutex::new(state));
        Self { world: world.clone(), history: history.clone(), state }
    }

    /// Continues on a restored cluster, with the same names, users and passwords.
    #[must_use]
    pub fn elsewhere(&self, world: &World, history: &OperationHistory) -> Self {
        let state = State { over: false, running: 0, ..self.state().clone() };
        let state = Arc::new(Mutex::new(state));
        Self { world: world.clone(), history: history.clone(), state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops starting operations.
    pub fn end(&self) {
        self.state().over = true;
    }

    /// Whether all clients have ended.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.state().running == 0
    }

    /// Returns the operations that read the whole state.
    #[must_use]
    pub fn final_reads(&self) -> Vec<Operation> {
        let state = self.state();
        let names = state.names.iter().flat_map(|(first, newest)| first + 1..=*newest);
        let objects = names.map(|name| Operation::Object(name, ObjectOperation::Read));
        let users = state.passwords.iter().flat_map(|(user, passwords)| {
            passwords.map(|password| Operation::User(*user, UserOperation::LogIn(password)))
        });
        let setting = Operation::Setting(SettingOperation::Read);
        objects.chain(users).chain([setting]).collect()
    }

    /// Runs one client until [`Self::end`].
    pub async fn run(self, number: u64, mut client: Client, mut random: Random) {
        self.state().running += 1;
        while !self.state().over {
            let (operation, consistency) = self.choose(number, &mut random);
            self.perform(number, &mut client, operation, consistency).await;
            let pause = random.between(500, 60_000);
            self.world.simulation.sleep(Duration::from_micros(pause)).await;
        }
        self.state().running -= 1;
    }

    /// Performs and records an operation. Returns whether its outcome is known.
    pub async fn perform(
        &self,
        number: u64,
        client: &mut Client,
        operation: Operation,
        consistency: Consistency,
    ) -> bool {
        let called = self.history.call();
        let answer = client.perform(operation, consistency).await;
        self.history.returned(called, operation, answer);
        self.world.note(&format!("client {number}: {operation:?} -> {answer:?}"));
        answer.is_some()
    }

    fn choose(&self, number: u64, random: &mut Random) -> (Operation, Consistency) {
        match random.below(20) {
            0..=7 => (self.choose_object(0, random), Consistency::Everybody),
            8..=13 => (self.choose_object(number * OWN_NAMES, random), Consistency::Own),
            14..=17 => (self.choose_user(random), Consistency::Everybody),
            _ => {
                let operation = if random.chance(500) {
                    let mut state = self.state();
                    state.values += 1;
                    SettingOperation::Write(state.values)
                } else {
                    SettingOperation::Read
                };
                (Operation::Setting(operation), Consistency::Everybody)
            }
        }
    }

    fn choose_object(&self, first: u64, random: &mut Random) -> Operation {
        let mut state = self.state();
        state.values += 1;
        let value = state.values;
        let newest = state.names.entry(first).or_insert(first);
        if *newest == first || random.chance(120) {
            *newest += 1;
            return Operation::Object(*newest, ObjectOperation::Create(value));
        }
        let name = *newest - random.below(NAMES.min(*newest - first));
        let operation = match random.below(20) {
            0 | 1 => ObjectOperation::Destroy,
            2..=8 => ObjectOperation::Set(value),
            9..=11 => ObjectOperation::Use,
            _ => ObjectOperation::Read,
        };
        Operation::Object(name, operation)
    }

    fn choose_user(&self, random: &mut Random) -> Operation {
        let mut state = self.state();
        state.values += 1;
        let value = state.values;
        let user = random.between(1, USERS);
        let passwords = state.passwords.entry(user).or_insert([0, 0]);
        let operation = match random.below(20) {
            0 => UserOperation::Delete,
            1..=3 => UserOperation::Create(value),
            4..=8 => UserOperation::ChangePassword(value),
            9..=11 => UserOperation::LogIn(passwords[0]),
            _ => UserOperation::LogIn(passwords[1]),
        };
        if matches!(operation, UserOperation::Create(_) | UserOperation::ChangePassword(_)) {
            *passwords = [passwords[1], value];
        }
        Operation::User(user, operation)
    }
}
