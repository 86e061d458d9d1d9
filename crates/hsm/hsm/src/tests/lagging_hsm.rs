//! A property test with two HSMs, one of which lags: whatever it proposes from stale state, `apply` decides as an
//! up-to-date HSM would.
//!
//! Each step sends the lagging HSM a request and commits any proposal. The oracle is the up-to-date HSM: what it would
//! reject must not take effect. Three invariants are checked as well: an admin exists, every key has an owner, and no
//! key loses a restriction.

use std::cell::Cell;
use std::collections::BTreeMap;

use casemate_crypto::Secret;
use casemate_protocol::messages::{
    Answer, Ask, ChangePassword, CreateUser, Empty, GenerateKey, LogIn, MechanismUse, NamedUser,
    ObjectAndTemplate, ObjectReference, Reply,
};
use casemate_protocol::{Attribute, AttributeType, Mechanism, Role, Template};
use proptest::collection;
use proptest::prelude::{Just, Strategy as _, prop_oneof};
use proptest::test_runner::{Config, FileFailurePersistence, TestCaseError, TestError, TestRunner};
use prost::Message as _;

use super::Bench;
use super::one_hsm::{Begun, Connection, Hsm, PASSWORD};
use crate::limits;

/// The users who send requests, and are their targets.
const USERS: [(&str, Role); 5] = [
    ("admin", Role::Admin),
    ("second", Role::Admin),
    ("alice", Role::CryptoUser),
    ("bob", Role::CryptoUser),
    ("carol", Role::CryptoUser),
];

/// The random numbers that determine one request.
#[derive(Clone, Copy, Debug)]
struct Step {
    kind: u8,
    who: usize,
    target: usize,
    flag: bool,
    /// Entries that the lagging HSM applies before the request.
    catches_up: usize,
}

fn steps() -> impl proptest::strategy::Strategy<Value = Vec<Step>> {
    // It mostly stays behind, and occasionally catches up.
    let catches_up = prop_oneof![8 => Just(0_usize), 4 => Just(1), 1 => Just(100)];
    let numbers = (0..10_u8, 0..64_usize, 0..64_usize, proptest::bool::ANY, catches_up);
    let step = numbers.prop_map(|(kind, who, target, flag, catches_up)| Step {
        kind,
        who,
        target,
        flag,
        catches_up,
    });
    collection::vec(step, 40..120)
}

impl Step {
    /// The sender, who usually has the right role.
    const fn user(self) -> usize {
        match self.kind {
            _ if self.who < 8 => self.who % USERS.len(),
            0..=2 => self.who % 2,
            _ => 2 + self.who % 3,
        }
    }
}

fn object(step: Step) -> Option<ObjectReference> {
    Some(ObjectReference { number: step.target as u64 % 8 + 1, ..ObjectReference::default() })
}

fn ask(step: Step) -> Ask {
    let (name, role) = USERS[step.target % USERS.len()];
    let (user, role, password) = (name.to_owned(), role.number(), PASSWORD.to_owned());
    match step.kind {
        0 => Ask::CreateUser(CreateUser { user, role, password }),
        1 => {
            let present = password.clone();
            Ask::ChangePassword(ChangePassword { user, role, password, present })
        }
        2 => Ask::DeleteUser(NamedUser { user, role }),
        3 => Ask::LogOut(Empty {}),
        4 | 5 => {
            let mechanism = Mechanism::AesKeyGen.number();
            let mut template = Template::default();
            template.set(Attribute::number(AttributeType::ValueLen, 32));
            template.set(Attribute::flag(AttributeType::Token, true));
            template.set(Attribute::flag(AttributeType::Extractable, true));
            template.set(Attribute::flag(AttributeType::Sensitive, step.flag));
            Ask::GenerateKey(GenerateKey {
                mechanism: Some(MechanismUse { mechanism, parameter: None }),
                template: Some(template),
            })
        }
        6 => Ask::DestroyObject(object(step).unwrap_or_default()),
        kind => {
            let attribute = [
                AttributeType::Sensitive,
                AttributeType::Extractable,
                AttributeType::Trusted,
                AttributeType::Destroyable,
            ];
            let flag = attribute[usize::from(kind + u8::from(step.who > 32)) % attribute.len()];
            let template = Template { attributes: vec![Attribute::flag(flag, step.flag)] };
            Ask::SetAttributes(ObjectAndTemplate { object: object(step), template: Some(template) })
        }
    }
}

struct Cluster {
    /// The up-to-date HSM, which holds the authoritative log.
    fresh: Hsm,
    lagging: Hsm,
    connections: Vec<Connection>,
    /// Each key's last seen `CKA_SENSITIVE` and `CKA_EXTRACTABLE`, which may only become stricter.
    protection: BTreeMap<u64, (bool, bool)>,
    /// How often the lagging HSM proposed what the other would have rejected.
    stale: usize,
}

impl Hsm {
    /// Applies up to `entries` entries of `other` that this HSM lacks.
    fn apply_from(&mut self, other: &Self, entries: usize) {
        for _ in 0..entries {
            let next = self.applier.index();
            let Some(entry) = usize::try_from(next).ok().and_then(|at| other.log.get(at)) else {
                return;
            };
            self.applier.apply(next + 1, entry);
            self.applier.publish();
        }
    }
}

impl Cluster {
    fn new() -> Self {
        let mut fresh = Hsm::active();
        for (name, role) in USERS {
            if name != "admin" {
                fresh.create_user(name, role);
            }
        }
        let lagging = fresh.restart(true);
        let connections = USERS.map(|(name, role)| fresh.log_in(name, role)).into();
        Self { fresh, lagging, connections, protection: BTreeMap::new(), stale: 0 }
    }

    /// Logs a user in again on the up-to-date HSM, unless they were deleted.
    fn log_in_again(&mut self, user: usize) {
        let (name, role) = USERS[user];
        let mut connection = self.fresh.connect();
        let (name, password) = (name.to_owned(), PASSWORD.to_owned());
        let client = Secret::random(16).expose().to_vec();
        let ask = Ask::LogIn(LogIn { user: name, password, role: role.number(), client });
        if matches!(connection.ask(&mut self.fresh, ask), Answer::LoggedIn(_)) {
            self.connections[user] = connection;
        }
    }

    fn effective_hash(&self) -> Vec<u8> {
        Bench::effective_hash_of(&self.fresh.applier)
    }

    fn run_step(&mut self, step: Step) -> Result<(), TestCaseError> {
        let fail = |what: String| Err(TestCaseError::fail(what));
        self.lagging.apply_from(&self.fresh, step.catches_up);
        self.fresh.now = self.fresh.now.after_ms(limits::TICKET_MS / 1_000);
        self.lagging.now = self.fresh.now;
        let user = step.user();
        let connection = &mut self.connections[user];
        let begun = connection.begin(&self.lagging, ask(step));
        // The oracle handles the same request, without committing anything.
        let refused_by_fresh = match connection.begin(&self.fresh, ask(step)) {
            Begun::Answered(answered) => matches!(answered.reply.answer, Some(Answer::Error(_))),
            Begun::Proposed(_) => false,
        };
        let Begun::Proposed(proposal) = begun else {
            // The lagging HSM rejected it too, perhaps because the login has ended.
            if refused_by_fresh {
                self.log_in_again(user);
            }
            return Ok(());
        };
        self.stale += usize::from(refused_by_fresh);
        let before = self.effective_hash();
        let reply = self.fresh.commit(proposal.entry);
        let reply = Reply::decode(reply.as_slice())
            .map_err(|error| TestCaseError::fail(error.to_string()))?;
        let refused = matches!(reply.answer, Some(Answer::Error(_)));
        let changed = self.effective_hash() != before;
        if refused_by_fresh && !refused {
            return fail(format!("an up-to-date HSM rejects this: {step:?}"));
        }
        if refused && changed {
            return fail(format!("refused, but it changed the state: {step:?}"));
        }
        self.check_invariants()
    }

    fn check_invariants(&mut self) -> Result<(), TestCaseError> {
        let state = &self.fresh.applier.state;
        if state.users.count(Role::Admin) == 0 {
            return Err(TestCaseError::fail("no admin is left"));
        }
        for object in state.objects.iter() {
            let number = object.number().0;
            if state.users.get(object.owner()).is_none_or(|user| user.role != Role::CryptoUser) {
                return Err(TestCaseError::fail(format!("key {number} has no owner")));
            }
            let now =
                (object.has(AttributeType::Sensitive), object.has(AttributeType::Extractable));
            let before = self.protection.insert(number, now).unwrap_or(now);
            if before.0 && !now.0 || !before.1 && now.1 {
                return Err(TestCaseError::fail(format!("key {number} lost a restriction")));
            }
        }
        Ok(())
    }
}

/// Returns how many stale proposals reached the log.
fn run(cases: u32, skips_author_checks: bool) -> Result<usize, TestError<Vec<Step>>> {
    let stale = Cell::new(0);
    let persistence = Some(Box::new(FileFailurePersistence::Off) as _);
    // The control's expected failure needs no shrinking.
    let max_shrink_iters = if skips_author_checks { 0 } else { 2_000 };
    let config =
        Config { cases, failure_persistence: persistence, max_shrink_iters, ..Config::default() };
    TestRunner::new(config).run(&steps(), |steps| {
        let mut cluster = Cluster::new();
        cluster.fresh.applier.skips_author_checks = skips_author_checks;
        let result = steps.into_iter().try_for_each(|step| cluster.run_step(step));
        stale.set(stale.get() + cluster.stale);
        result
    })?;
    Ok(stale.get())
}

#[test]
fn lagging_hsm_commits_nothing_that_a_current_one_would_reject() {
    match run(64, false) {
        Ok(stale) => assert!(stale > 80, "too few stale proposals to say anything: {stale}"),
        Err(error) => panic!("{error}"),
    }
}

/// Control: without the check in `apply`, the property above fails.
#[test]
fn lagging_hsm_succeeds_without_the_check_in_apply() {
    assert!(matches!(run(200, true), Err(TestError::Fail(..))));
}
