//! Adversarial tests: attackers who hold a stale state, the log, a sealed blob, a recorded request or a password guess.
//!
//! Each file covers one attacker or feature. The tests are inside the crate because they forge what only an HSM can
//! produce, such as a sealed command. Attacks have a control: the legitimate version succeeds, or removing the check is
//! detected.
#![expect(
    clippy::arithmetic_side_effects,
    clippy::wildcard_enum_match_arm,
    reason = "a test may panic, and fails on any unexpected variant"
)]

use casemate_crypto::Secret;
use casemate_protocol::identity::{
    ClusterId, CommandId, Epoch, Generation, HsmId, Incarnation, LogInId, ObjectId, ObjectNumber,
    UserId, UserName,
};
use casemate_protocol::messages::{Answer, Reply};
use casemate_protocol::{AttributeType, Error, KeyType, ObjectClass, Role};
use prost::Message as _;

use crate::apply::Applier;
use crate::commands::author::Author;
use crate::commands::objects::Sealed;
use crate::commands::{Change, Command};
use crate::entropy::{SystemEntropy, Time, random_bytes};
use crate::handlers::objects::access::seal_token;
use crate::runtime::identity::ThisHsm;
use crate::runtime::shared::Shared;
use crate::sealing::secrets::{HsmKeys, Secrets};
use crate::state::objects::flags::Flags;
use crate::state::objects::material::Draft;
use crate::state::objects::object::{Header, Object, Origin};
use crate::state::users::User;
use crate::state::users::guesses::Guesses;
use crate::state::users::verifier::Verifier;
use crate::state::{State, features};

mod audit_retention;
mod brainpool;
mod certificate_renewal;
mod confused_deputy;
mod ecdh_bytes;
mod fips;
mod forged_usage;
mod forger;
mod gcm_limit;
mod guesser;
mod idle_logins;
mod key_attestation;
mod key_dates;
mod lagging_hsm;
mod late_attempt;
mod lost_reply;
mod malicious_member;
mod misused_certificate;
mod older_version;
mod overlap_commands;
mod public_objects;
mod quorum_levels;
mod removed_hsm;
mod replayer;
mod restriction_levels;
mod stale_author;
mod stale_target;
mod swapped_key;
mod witness;
mod wrapped_keys_only;
mod zero_iv;

#[path = "../../tests/module/one_hsm.rs"]
#[expect(dead_code, reason = "other tests use the rest of it")]
mod one_hsm;
const ADMIN: UserId = UserId::from_bytes([1; 16]);
const SECOND_ADMIN: UserId = UserId::from_bytes([2; 16]);
const ALICE: UserId = UserId::from_bytes([3; 16]);
const BOB: UserId = UserId::from_bytes([4; 16]);

/// Owns nothing.
const CAROL: UserId = UserId::from_bytes([5; 16]);
const NOW: Time = Time(1_800_000_000_000);

fn random<const N: usize>() -> [u8; N] {
    random_bytes(&SystemEntropy)
}

fn this_hsm() -> ThisHsm {
    ThisHsm {
        peer_address: "127.0.0.1:2224".to_owned(),
        id: HsmId::from_bytes([1; 10]),
        address: "127.0.0.1:2223".to_owned(),
        zone: "1".to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        protection: String::new(),
        has_pool_key: false,
    }
}

fn secrets() -> Secrets {
    let (cluster, incarnation) = (ClusterId::from_bytes([7; 10]), Incarnation::from_bytes([8; 16]));
    Secrets::generate(
        cluster,
        incarnation,
        HsmId::from_bytes([1; 10]),
        HsmKeys::generate().unwrap(),
    )
}

fn verifier() -> Verifier {
    Verifier { rounds: 1, salt: random(), hash: random() }
}

fn user(id: UserId, name: &str, role: Role) -> User {
    let name = UserName::new(name).unwrap();
    let (epoch, verifier, guesses) = (Epoch(1), verifier(), Guesses::default());
    User { id, name, role, epoch, verifier, locked: false, guesses }
}

/// Returns a user's login at the first epoch.
fn author(user: UserId) -> Author {
    let role = if [ADMIN, SECOND_ADMIN].contains(&user) { Role::Admin } else { Role::CryptoUser };
    Author { user, role, epoch: Epoch(1), log_in: LogInId::from_bytes(*user.as_bytes()) }
}

fn command(author: Option<Author>, change: Change) -> Command {
    let id = CommandId::from_bytes(random());
    let proposer = HsmId::from_bytes([1; 10]);
    Command { id, proposer, time: NOW, author, request: None, change }
}

/// Returns the header of a secret key without any restriction.
fn key_of(owner: UserId) -> Header {
    let mut header = Header {
        id: ObjectId::from_bytes(random()),
        generation: Generation(1),
        class: ObjectClass::SecretKey,
        key_type: Some(KeyType::Aes),
        size: 32,
        owner,
        shared_with: Vec::new(),
        log_in: None,
        origin: Origin::Created,
        flags: Flags::default(),
        attributes: Vec::new(),
    };
    let flags = [
        AttributeType::Token,
        AttributeType::Private,
        AttributeType::Extractable,
        AttributeType::Modifiable,
        AttributeType::Copyable,
        AttributeType::Destroyable,
        AttributeType::Sign,
    ];
    flags.into_iter().for_each(|flag| header.flags.set(flag, true));
    header
}

/// An applier whose state is set up directly, with five users.
struct Bench {
    applier: Applier,
    index: u64,
}

impl Bench {
    fn new() -> Self {
        let mut applier = Applier::new(Shared::new(secrets(), this_hsm(), Box::new(SystemEntropy)));
        for (id, name, role) in [
            (ADMIN, "admin", Role::Admin),
            (SECOND_ADMIN, "second", Role::Admin),
            (ALICE, "alice", Role::CryptoUser),
            (BOB, "bob", Role::CryptoUser),
            (CAROL, "carol", Role::CryptoUser),
        ] {
            applier.state.users.put(user(id, name, role));
        }
        applier.state.time = NOW;
        applier.state.level = features::NEWEST;
        Self { applier, index: 0 }
    }

    fn sealed(&self, header: Header) -> Sealed {
        let draft = Draft { header, material: Secret::from_slice(&[6; 32]) };
        seal_token(&self.applier.state, &self.applier.shared.keyring(), &draft).unwrap()
    }

    /// Inserts an object, bypassing all checks.
    fn put(&mut self, header: Header) -> ObjectNumber {
        let number = self.applier.state.objects.next_number();
        self.put_at(number, header);
        number
    }

    fn put_at(&mut self, number: ObjectNumber, header: Header) {
        let Sealed { sealed, bytes } = self.sealed(header);
        self.applier.state.objects.insert(Object::new(number, sealed, bytes).unwrap());
    }

    /// Modifies a user, bypassing all checks.
    fn change_user(&mut self, id: UserId, change: impl FnOnce(&mut User)) {
        let mut user = User::clone(self.applier.state.users.get(id).unwrap());
        self.applier.state.users.remove(&user);
        change(&mut user);
        self.applier.state.users.put(user);
    }

    fn delete_user(&mut self, id: UserId) {
        let user = User::clone(self.applier.state.users.get(id).unwrap());
        self.applier.state.users.remove(&user);
    }

    fn seal(&self, command: &Command) -> Vec<u8> {
        command.seal(&self.applier.shared.keyring())
    }

    fn apply(&mut self, entry: &[u8]) -> Result<(), Error> {
        self.index += 1;
        let reply = self.applier.apply(self.index, entry);
        match Reply::decode(reply.as_slice()).unwrap().answer.unwrap() {
            Answer::Error(error) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// The state hash without what even a rejected command changes: index, head, time, minimum key version, remembered
    /// replies and audit logs.
    fn effective_hash(&self) -> Vec<u8> {
        Self::effective_hash_of(&self.applier)
    }

    fn effective_hash_of(applier: &Applier) -> Vec<u8> {
        let mut state = applier.state.clone();
        let empty = State::default();
        (state.index, state.head, state.time) = (empty.index, empty.head, empty.time);
        (state.window, state.internal_commands, state.audit) =
            (empty.window, empty.internal_commands, empty.audit);
        (state.masking.min_command_version, state.key_use_log) =
            (empty.masking.min_command_version, empty.key_use_log);
        state.login_log = empty.login_log;
        state.hash(&applier.shared.keyring())
    }
}
