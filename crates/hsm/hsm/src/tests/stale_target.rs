//! A lagging HSM proposes commands about a key, user or cluster that has since changed. `apply` checks the target
//! again.

use casemate_protocol::identity::{
    CommandId, Epoch, Generation, LogInId, ObjectId, ObjectNumber, UserId, UserName,
};
use casemate_protocol::messages::Lifecycle;
use casemate_protocol::{AttributeType, Error, Role};

use super::stale_author::next;
use super::{
    ADMIN, ALICE, BOB, Bench, CAROL, NOW, SECOND_ADMIN, author, command, key_of, random, this_hsm,
    verifier,
};
use crate::apply::Applier;
use crate::commands::author::Author;
use crate::commands::lifecycle::LifecycleChange;
use crate::commands::objects::ObjectCommand;
use crate::commands::users::UserChange;
use crate::commands::{Change, Command};
use crate::entropy::SystemEntropy;
use crate::runtime::identity::ThisHsm;
use crate::runtime::shared::Shared;
use crate::start;
use crate::state::cluster::ClusterState;
use crate::state::login::source::{Prefix, Source};
use crate::state::objects::object::Header;
use crate::state::settings::Settings;

/// A command based on a stale view of its target, and the error that `apply` must return.
struct Case {
    name: &'static str,
    prepare: fn(&mut Bench) -> (Option<Author>, Change),
    error: Error,
}

fn replace(
    bench: &mut Bench,
    now: Header,
    by: UserId,
    change: impl FnOnce(&mut Header),
) -> (Option<Author>, Change) {
    let number = bench.put(now.clone());
    let object = bench.sealed(next(&now, change));
    (Some(author(by)), Change::Objects(ObjectCommand::Replace { number, object }))
}

fn create(bench: &Bench, change: impl FnOnce(&mut Header)) -> (Option<Author>, Change) {
    let mut header = key_of(ALICE);
    change(&mut header);
    (Some(author(ALICE)), Change::Objects(ObjectCommand::Create(bench.sealed(header))))
}

fn cluster(bench: &mut Bench, lifecycle: Lifecycle) -> Vec<u8> {
    let this = this_hsm();
    let (secrets, genesis) =
        start::create(&Settings::default(), &this, &SystemEntropy, NOW).unwrap();
    let this = ThisHsm { id: secrets.hsm(), ..this };
    bench.applier = Applier::new(Shared::new(secrets, this, Box::new(SystemEntropy)));
    bench.apply(&genesis).unwrap();
    let mut cluster = ClusterState::clone(bench.applier.state.cluster.as_ref().unwrap());
    cluster.lifecycle = lifecycle;
    bench.applier.state.cluster = Some(std::sync::Arc::new(cluster));
    genesis
}

const OBJECT_CASES: &[Case] = &[
    Case {
        name: "the key is gone",
        prepare: |_| {
            let change = ObjectCommand::Destroy { number: ObjectNumber(99) };
            (Some(author(ALICE)), Change::Objects(change))
        },
        error: Error::ObjectNotFound,
    },
    Case {
        name: "the key has another owner: destroy",
        prepare: |bench| {
            let number = bench.put(key_of(BOB));
            (Some(author(ALICE)), Change::Objects(ObjectCommand::Destroy { number }))
        },
        error: Error::ObjectNotFound,
    },
    Case {
        name: "the key is only shared with the author: destroy",
        prepare: |bench| {
            let number = bench.put(Header { shared_with: vec![ALICE], ..key_of(BOB) });
            (Some(author(ALICE)), Change::Objects(ObjectCommand::Destroy { number }))
        },
        error: Error::NotOwner,
    },
    Case {
        name: "the key is no longer destroyable",
        prepare: |bench| {
            let mut key = key_of(ALICE);
            key.flags.set(AttributeType::Destroyable, false);
            let number = bench.put(key);
            (Some(author(ALICE)), Change::Objects(ObjectCommand::Destroy { number }))
        },
        error: Error::ActionProhibited,
    },
    Case {
        name: "the key has another owner: change",
        prepare: |bench| replace(bench, key_of(BOB), ALICE, |_| {}),
        error: Error::ObjectNotFound,
    },
    Case {
        name: "the key's generation grew",
        prepare: |bench| {
            let key = Header { generation: Generation(7), ..key_of(ALICE) };
            replace(bench, key, ALICE, |key| key.generation = Generation(2))
        },
        error: Error::Busy(0),
    },
    Case {
        name: "the key became sensitive",
        prepare: |bench| {
            let mut key = key_of(ALICE);
            key.flags.set(AttributeType::Sensitive, true);
            replace(bench, key, ALICE, |key| key.flags.set(AttributeType::Sensitive, false))
        },
        error: Error::AttributeReadOnly(AttributeType::Sensitive as u64),
    },
    Case {
        name: "the key became unextractable",
        prepare: |bench| {
            let mut key = key_of(ALICE);
            key.flags.set(AttributeType::Extractable, false);
            replace(bench, key, ALICE, |key| key.flags.set(AttributeType::Extractable, true))
        },
        error: Error::AttributeReadOnly(AttributeType::Extractable as u64),
    },
    Case {
        name: "the key is no longer modifiable",
        prepare: |bench| {
            let mut key = key_of(ALICE);
            key.flags.set(AttributeType::Modifiable, false);
            replace(bench, key, ALICE, |key| key.set(AttributeType::Label, b"x".to_vec()))
        },
        error: Error::ActionProhibited,
    },
    Case {
        name: "the owner would change",
        prepare: |bench| replace(bench, key_of(ALICE), ALICE, |key| key.owner = BOB),
        error: Error::Busy(0),
    },
    Case {
        name: "the key would be shared",
        prepare: |bench| replace(bench, key_of(ALICE), ALICE, |key| key.shared_with = vec![BOB]),
        error: Error::Busy(0),
    },
    Case {
        name: "the key's id would change",
        prepare: |bench| {
            replace(bench, key_of(ALICE), ALICE, |key| key.id = ObjectId::from_bytes(random()))
        },
        error: Error::Busy(0),
    },
    Case {
        name: "an owner would trust their own key",
        prepare: |bench| {
            replace(bench, key_of(ALICE), ALICE, |key| key.flags.set(AttributeType::Trusted, true))
        },
        error: Error::AttributeReadOnly(AttributeType::Trusted as u64),
    },
    Case {
        name: "an admin would trust an extractable key",
        prepare: |bench| {
            replace(bench, key_of(ALICE), ADMIN, |key| key.flags.set(AttributeType::Trusted, true))
        },
        error: Error::TemplateInconsistent(AttributeType::Extractable as u64),
    },
    Case {
        name: "an admin would change more than trust",
        prepare: |bench| {
            replace(bench, key_of(ALICE), ADMIN, |key| key.set(AttributeType::Label, vec![1]))
        },
        error: Error::AttributeReadOnly(AttributeType::Label as u64),
    },
    Case {
        name: "a new key of another user",
        prepare: |bench| create(bench, |key| key.owner = BOB),
        error: Error::RoleRefused,
    },
    Case {
        name: "a new key that is trusted",
        prepare: |bench| create(bench, |key| key.flags.set(AttributeType::Trusted, true)),
        error: Error::RoleRefused,
    },
    Case {
        name: "a new key that is not a token object",
        prepare: |bench| create(bench, |key| key.flags.set(AttributeType::Token, false)),
        error: Error::RoleRefused,
    },
    Case {
        name: "a new key of a later generation",
        prepare: |bench| create(bench, |key| key.generation = Generation(2)),
        error: Error::RoleRefused,
    },
    Case {
        name: "a session key of another login",
        prepare: |_| {
            let (log_in, object) = (author(BOB).log_in, ObjectId::from_bytes(random()));
            let change = ObjectCommand::SessionFloor { log_in, object, floor: Generation(9) };
            (Some(author(ALICE)), Change::Objects(change))
        },
        error: Error::RoleRefused,
    },
];

const USER_CASES: &[Case] = &[
    Case {
        name: "logout of another login",
        prepare: |_| {
            let log_in = LogInId::from_bytes([77; 16]);
            (Some(author(ALICE)), Change::LogOut { log_in, until: NOW })
        },
        error: Error::RoleRefused,
    },
    Case {
        name: "the name was taken",
        prepare: |_| {
            let (id, name) = (UserId::from_bytes(random()), UserName::new("bob").unwrap());
            let (role, verifier) = (Role::CryptoUser, verifier());
            (Some(author(ADMIN)), Change::User(UserChange::Create { id, name, role, verifier }))
        },
        error: Error::UserExists,
    },
    Case {
        name: "the id was taken",
        prepare: |_| {
            let (id, name) = (BOB, UserName::new("new").unwrap());
            let (role, verifier) = (Role::CryptoUser, verifier());
            (Some(author(ADMIN)), Change::User(UserChange::Create { id, name, role, verifier }))
        },
        error: Error::UserExists,
    },
    Case {
        name: "a user of a role that cannot be created",
        prepare: |_| {
            let (id, name) = (UserId::from_bytes(random()), UserName::new("new").unwrap());
            let (role, verifier) = (Role::UnactivatedAdmin, verifier());
            (Some(author(ADMIN)), Change::User(UserChange::Create { id, name, role, verifier }))
        },
        error: Error::RoleRefused,
    },
    Case {
        name: "the user whose password changes is gone",
        prepare: |bench| {
            bench.delete_user(BOB);
            let change =
                UserChange::Password { user: BOB, verifier: verifier(), from: None, overlap: None };
            (Some(author(ADMIN)), Change::User(change))
        },
        error: Error::UserNotFound,
    },
    Case {
        name: "a crypto user sets another's password",
        prepare: |_| {
            let change = UserChange::Password {
                user: ADMIN,
                verifier: verifier(),
                from: None,
                overlap: None,
            };
            (Some(author(ALICE)), Change::User(change))
        },
        error: Error::RoleRefused,
    },
    Case {
        name: "the other admin is gone: the last one stays",
        prepare: |bench| {
            bench.delete_user(SECOND_ADMIN);
            (Some(author(ADMIN)), Change::User(UserChange::Delete { user: ADMIN }))
        },
        error: Error::LastAdmin,
    },
    Case {
        name: "the user now owns a key",
        prepare: |bench| {
            bench.put(key_of(CAROL));
            (Some(author(ADMIN)), Change::User(UserChange::Delete { user: CAROL }))
        },
        error: Error::UserOwnsKeys,
    },
    Case {
        name: "the user is gone already",
        prepare: |bench| {
            bench.delete_user(CAROL);
            (Some(author(ADMIN)), Change::User(UserChange::Delete { user: CAROL }))
        },
        error: Error::UserNotFound,
    },
    Case {
        name: "a lock with an author",
        prepare: |_| {
            let change = UserChange::Lock { user: BOB, epoch: Epoch(1) };
            (Some(author(ADMIN)), Change::User(change))
        },
        error: Error::RoleRefused,
    },
    Case {
        name: "a failed login with an author",
        prepare: |_| {
            let (user, role) = (UserName::new("bob").unwrap(), Role::CryptoUser);
            let source = Source { user, role, prefix: Prefix::Certificate([1; 32]) };
            let change = UserChange::LoginFailed { source, epoch: Epoch(1), mark: [1; 8] };
            (Some(author(ADMIN)), Change::User(change))
        },
        error: Error::RoleRefused,
    },
    Case {
        name: "the user to lock changed since",
        prepare: |bench| {
            bench.change_user(BOB, |user| user.epoch = Epoch(2));
            (None, Change::User(UserChange::Lock { user: BOB, epoch: Epoch(1) }))
        },
        error: Error::Busy(0),
    },
    Case {
        name: "the cluster is already active: initialize",
        prepare: |bench| {
            cluster(bench, Lifecycle::Active);
            let (certificate, trust_anchor) = (vec![], vec![]);
            let change = LifecycleChange::Initialize { certificate, trust_anchor };
            (None, Change::Lifecycle(change))
        },
        error: Error::AlreadyInitialized,
    },
    Case {
        name: "the cluster is already active: activate",
        prepare: |bench| {
            cluster(bench, Lifecycle::Active);
            let (id, verifier) = (UserId::from_bytes(random()), verifier());
            (None, Change::Lifecycle(LifecycleChange::Activate { id, verifier, by: None }))
        },
        error: Error::AlreadyActivated,
    },
    Case {
        name: "the cluster is not initialized: activate",
        prepare: |bench| {
            cluster(bench, Lifecycle::Uninitialized);
            let (id, verifier) = (UserId::from_bytes(random()), verifier());
            (None, Change::Lifecycle(LifecycleChange::Activate { id, verifier, by: None }))
        },
        error: Error::NotInitialized,
    },
];

#[test]
fn a_stale_view_of_the_target_changes_nothing() {
    for case in OBJECT_CASES.iter().chain(USER_CASES) {
        let mut bench = Bench::new();
        let (author, change) = (case.prepare)(&mut bench);
        let proposer = bench.applier.shared.this.id;
        let entry = bench.seal(&Command { proposer, ..command(author, change) });
        let before = bench.effective_hash();
        assert_eq!(bench.apply(&entry), Err(case.error), "{}", case.name);
        assert_eq!(bench.effective_hash(), before, "{}", case.name);
    }
}

#[test]
fn cluster_is_created_only_once() {
    let mut bench = Bench::new();
    let genesis = cluster(&mut bench, Lifecycle::Active);
    let before = bench.effective_hash();
    assert_eq!(bench.apply(&genesis), Ok(()), "the first reply");
    assert_eq!(bench.effective_hash(), before);
    let opened = Command::open(&bench.applier.shared.keyring(), &genesis).unwrap();
    let mut another = opened.command;
    another.id = CommandId::from_bytes(random());
    let another = bench.seal(&another);
    assert_eq!(bench.apply(&another), Err(Error::AlreadyInitialized));
    assert_eq!(bench.effective_hash(), before);
}
