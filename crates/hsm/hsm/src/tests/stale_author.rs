//! A lagging HSM proposes commands that were authorized in its stale state. `apply` decides on the state at their
//! index.
//!
//! A user is deleted, logs out or changes role through one HSM, while another has not applied that and keeps serving
//! them.

use casemate_protocol::identity::{Epoch, Generation, HsmId, ObjectId, UserId, UserName};
use casemate_protocol::{AttributeType, Error, Role};
use strum::VariantArray as _;

use super::{
    ADMIN, ALICE, BOB, Bench, CAROL, NOW, SECOND_ADMIN, author, command, key_of, random, verifier,
};
use crate::commands::Change;
use crate::commands::author::Author;
use crate::commands::lifecycle::LifecycleChange;
use crate::commands::members::MemberChange;
use crate::commands::objects::ObjectCommand;
use crate::commands::users::UserChange;
use crate::state::objects::object::Header;
use crate::state::users::User;
use crate::state::users::overlap::Overlap;

/// Every kind of command that has an author.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
enum Kind {
    CreateUser,
    OwnPassword,
    OtherPassword,
    EndOverlap,
    DeleteUser,
    RestrictUser,
    LogOut,
    Create,
    CreatePair,
    Replace,
    Trust,
    Destroy,
    SessionFloor,
    KeepSessionFloors,
    RemoveHsm,
}

/// A new kind of command does not compile until it is mapped to the [`Kind`]s that test it.
fn covered_by(change: &Change) -> &'static [Kind] {
    match change {
        Change::Lifecycle(
            LifecycleChange::Create { .. }
            | LifecycleChange::Initialize { .. }
            | LifecycleChange::Activate { .. },
        ) => &[],
        Change::User(UserChange::Create { .. }) => &[Kind::CreateUser],
        Change::User(UserChange::Password { .. }) => &[Kind::OwnPassword, Kind::OtherPassword],
        Change::User(UserChange::EndOverlap { .. }) => &[Kind::EndOverlap],
        Change::User(UserChange::Delete { .. }) => &[Kind::DeleteUser],
        Change::User(UserChange::Restrict { .. }) => &[Kind::RestrictUser],
        Change::User(
            UserChange::Lock { .. }
            | UserChange::LoginFailed { .. }
            | UserChange::LoginSucceeded { .. },
        ) => &[],
        Change::LogOut { .. } => &[Kind::LogOut],
        Change::Objects(ObjectCommand::Create(_)) => &[Kind::Create],
        Change::Objects(ObjectCommand::CreatePair(..)) => &[Kind::CreatePair],
        Change::Objects(ObjectCommand::Replace { .. }) => &[Kind::Replace, Kind::Trust],
        Change::Objects(ObjectCommand::Destroy { .. }) => &[Kind::Destroy],
        Change::Objects(ObjectCommand::SessionFloor { .. }) => &[Kind::SessionFloor],
        Change::Objects(ObjectCommand::KeepSessionFloors) => &[Kind::KeepSessionFloors],
        // These need an initialized cluster. See `malicious_member.rs`, `lagging_hsm.rs` and the integration tests.
        Change::Member(MemberChange::Admit(_))
        | Change::Recipients(_)
        | Change::Certificate(_)
        | Change::Provider(_)
        | Change::Custody(_)
        | Change::AuditExported(_)
        | Change::Quorum(_)
        | Change::Mtls(_)
        | Change::Zeroize
        | Change::Replica(_)
        | Change::Lifecycle(LifecycleChange::Settings(_) | LifecycleChange::Raise { .. }) => &[],
        // These have no author.
        Change::Member(MemberChange::Update(_)) | Change::Discarded(_) => &[],
        Change::Member(MemberChange::Remove(_)) => &[Kind::RemoveHsm],
        // See `removed_hsm.rs`, `late_attempt.rs` and `forged_usage.rs`.
        Change::Masking(_) | Change::Refused(_) | Change::UsageCounters(_) => &[],
    }
}

pub(super) fn next(header: &Header, change: impl FnOnce(&mut Header)) -> Header {
    let mut header = header.clone();
    header.generation = Generation(header.generation.0 + 1);
    change(&mut header);
    header
}

impl Bench {
    /// Returns an author with the right role, and a valid change of this kind.
    fn proposed(&mut self, kind: Kind) -> (Author, Change) {
        let of_alice = key_of(ALICE);
        let number = self.put(of_alice.clone());
        let objects = |change| (author(ALICE), Change::Objects(change));
        let users = |user, change| (author(user), Change::User(change));
        let password =
            |user| UserChange::Password { user, verifier: verifier(), from: None, overlap: None };
        let (author, change) = match kind {
            Kind::CreateUser => {
                let (id, name) = (UserId::from_bytes(random()), UserName::new("new").unwrap());
                let (role, verifier) = (Role::Admin, verifier());
                users(ADMIN, UserChange::Create { id, name, role, verifier })
            }
            Kind::OwnPassword => users(ALICE, password(ALICE)),
            Kind::OtherPassword => users(ADMIN, password(SECOND_ADMIN)),
            Kind::EndOverlap => {
                let (epoch, until) = (Epoch(0), NOW.after_ms(60_000));
                let overlap =
                    Overlap { epoch, verifier: verifier(), current_hash: random(), until };
                self.applier.state.users.set_overlap(CAROL, Some(overlap), NOW);
                users(ADMIN, UserChange::EndOverlap { user: CAROL })
            }
            Kind::DeleteUser => users(ADMIN, UserChange::Delete { user: CAROL }),
            Kind::RestrictUser => users(ADMIN, UserChange::Restrict { user: CAROL }),
            Kind::LogOut => {
                let log_in = author(ALICE).log_in;
                (author(ALICE), Change::LogOut { log_in, until: NOW })
            }
            Kind::Create => objects(ObjectCommand::Create(self.sealed(of_alice))),
            Kind::CreatePair => {
                let (one, two) = (self.sealed(key_of(ALICE)), self.sealed(key_of(ALICE)));
                objects(ObjectCommand::CreatePair(one, two))
            }
            Kind::Replace => {
                let sensitive = |key: &mut Header| key.flags.set(AttributeType::Sensitive, true);
                let object = self.sealed(next(&of_alice, sensitive));
                objects(ObjectCommand::Replace { number, object })
            }
            Kind::Trust => {
                let mut protected = of_alice;
                protected.flags.set(AttributeType::Extractable, false);
                protected.flags.set(AttributeType::Sensitive, true);
                let number = self.put(protected.clone());
                let trusted = |key: &mut Header| key.flags.set(AttributeType::Trusted, true);
                let object = self.sealed(next(&protected, trusted));
                (author(ADMIN), Change::Objects(ObjectCommand::Replace { number, object }))
            }
            Kind::Destroy => objects(ObjectCommand::Destroy { number }),
            Kind::SessionFloor => {
                let (log_in, object) = (author(ALICE).log_in, ObjectId::from_bytes(random()));
                objects(ObjectCommand::SessionFloor { log_in, object, floor: Generation(2) })
            }
            Kind::KeepSessionFloors => {
                let kept = (author(ALICE).log_in, ObjectId::from_bytes(random()));
                let floors = &mut self.applier.state.objects.session_floors;
                floors.raise(kept, Generation(2), NOW);
                objects(ObjectCommand::KeepSessionFloors)
            }
            Kind::RemoveHsm => {
                let ids = [8, 9].map(|id| HsmId::from_bytes([id; 10]));
                ids.iter().for_each(|id| self.applier.state.members.put(*id, Default::default()));
                (author(ADMIN), Change::Member(MemberChange::Remove(ids[1])))
            }
        };
        assert!(covered_by(&change).contains(&kind));
        (author, change)
    }
}

/// What can happen to the author between proposal and `apply`.
#[derive(Clone, Copy, Debug, strum::VariantArray)]
enum Staleness {
    Deleted,
    PasswordChanged,
    OtherRole,
    LoggedOut,
    Recreated,
}

impl Staleness {
    fn happen(self, bench: &mut Bench, author: &Author) {
        match self {
            Self::Deleted => bench.delete_user(author.user),
            Self::PasswordChanged => bench.change_user(author.user, |user| user.epoch = Epoch(2)),
            Self::OtherRole => bench.change_user(author.user, |user| {
                let admin = user.role == Role::Admin;
                user.role = if admin { Role::CryptoUser } else { Role::Admin };
            }),
            Self::LoggedOut => bench.applier.state.revoke(author.log_in, NOW.after_ms(1)),
            Self::Recreated => {
                let old = User::clone(bench.applier.state.users.get(author.user).unwrap());
                bench.delete_user(author.user);
                bench.applier.state.users.put(User { id: UserId::from_bytes(random()), ..old });
            }
        }
    }
}

/// Describes every command that a stale author gets applied.
fn what_stale_authors_can_do(skips_author_checks: bool) -> Vec<String> {
    let mut done = Vec::new();
    for &kind in Kind::VARIANTS {
        for &staleness in Staleness::VARIANTS {
            let mut bench = Bench::new();
            bench.applier.skips_author_checks = skips_author_checks;
            let (author, change) = bench.proposed(kind);
            let entry = bench.seal(&command(Some(author), change));
            staleness.happen(&mut bench, &author);
            let before = bench.effective_hash();
            let result = bench.apply(&entry);
            if result != Err(Error::TicketInvalid) || bench.effective_hash() != before {
                done.push(format!("{kind:?} by an author: {staleness:?}"));
            }
        }
    }
    done
}

#[test]
fn current_author_can_run_every_command() {
    for &kind in Kind::VARIANTS {
        let mut bench = Bench::new();
        let (author, change) = bench.proposed(kind);
        let entry = bench.seal(&command(Some(author), change));
        let before = bench.effective_hash();
        assert!(bench.apply(&entry).is_ok(), "{kind:?}");
        assert_ne!(bench.effective_hash(), before, "{kind:?}");
    }
}

#[test]
fn a_stale_author_can_do_nothing() {
    assert_eq!(what_stale_authors_can_do(false), Vec::<String>::new());
}

/// Control: without the check in `apply`, the test above fails for every kind of command.
#[test]
fn stale_authors_succeed_without_the_check_in_apply() {
    let done = what_stale_authors_can_do(true);
    for kind in Kind::VARIANTS {
        assert!(done.iter().any(|done| done.starts_with(&format!("{kind:?} "))), "{kind:?}");
    }
}

/// `apply` consults the permission table again, whatever the proposer decided.
#[test]
fn an_author_of_the_wrong_role_can_do_nothing() {
    for &kind in Kind::VARIANTS {
        let mut bench = Bench::new();
        let (right, change) = bench.proposed(kind);
        // An admin may set anybody's password.
        let by_bob = right.role == Role::Admin || kind == Kind::OwnPassword;
        let wrong = if by_bob { BOB } else { ADMIN };
        let entry = bench.seal(&command(Some(author(wrong)), change));
        let before = bench.effective_hash();
        assert!(bench.apply(&entry).is_err(), "{kind:?}");
        assert_eq!(bench.effective_hash(), before, "{kind:?}");
        let (_, change) = bench.proposed(kind);
        let before = bench.effective_hash();
        let entry = bench.seal(&command(None, change));
        assert!(bench.apply(&entry).is_err(), "{kind:?} by nobody");
        assert_eq!(bench.effective_hash(), before, "{kind:?} by nobody");
    }
}
