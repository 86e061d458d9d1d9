//! A removed HSM must not be able to read, forge or use anything after the masking key is rotated.
//!
//! It keeps its memory and disk, obtains the others' log and snapshots, and sends them requests under any name.

use casemate_crypto::{Secret, digest};
use casemate_protocol::identity::{CommandId, UserId, UserName};
use casemate_protocol::messages::{
    Answer, Ask, CreateUser, Empty, Joining, LogIn, LoggedIn, RemoveHsm, Reply,
};
use casemate_protocol::{Error, Retry, Role};
use prost::Message as _;

use super::one_hsm::{Begun, Hsm, PASSWORD, describe, expect_done, expect_error};
use super::{random, verifier};
use crate::commands::author::Author;
use crate::commands::members::MemberChange;
use crate::commands::users::UserChange;
use crate::commands::{Change, Command};
use crate::limits;
use crate::sealing::keyring::Keyring;
use crate::sealing::purpose::Purpose;
use crate::sealing::secrets::Secrets;
use crate::state::login::source::Prefix;
use crate::state::masking::Renewal;

/// Two remaining HSMs and a removed one, after the rotation.
struct Fixture {
    hsm: Hsm,
    remaining: Hsm,
    removed: Hsm,
}

fn masking_version(hsm: &Hsm) -> u32 {
    hsm.reader.state().masking.version()
}

/// Carries out a pending rotation as the leader would, and returns whether there was one.
fn rotate(hsm: &mut Hsm) -> bool {
    let proposal = hsm.reader.new_masking_key(hsm.now).unwrap();
    let Some(proposal) = proposal else { return false };
    let reply = Reply::decode(hsm.commit(proposal.entry).as_slice()).unwrap();
    matches!(reply.answer, Some(Answer::Done(_)))
}

/// Applies the entries of `other` that `hsm` lacks.
fn catch_up(hsm: &mut Hsm, other: &Hsm) {
    for entry in &other.log[hsm.log.len()..] {
        hsm.commit(entry.clone());
    }
}

impl Fixture {
    fn new() -> Self {
        let mut hsm = Hsm::active();
        let removed = hsm.new_joiner(2);
        let mut removed = hsm.admit_and_start(&removed);
        let remaining = hsm.new_joiner(3);
        let mut remaining = hsm.admit_and_start(&remaining);
        catch_up(&mut removed, &hsm);
        let mut admin = hsm.log_in("admin", Role::Admin);
        let remove = RemoveHsm { hsm: removed.reader.this().id.as_bytes().to_vec() };
        expect_done(admin.ask(&mut hsm, Ask::RemoveHsm(remove)));
        assert!(rotate(&mut hsm) && !rotate(&mut hsm), "exactly one rotation is pending");
        catch_up(&mut remaining, &hsm);
        Self { hsm, remaining, removed }
    }
}

#[test]
fn removed_hsm_cannot_unseal_later_entries_or_snapshots() {
    let mut fixture = Fixture::new();
    let before = fixture.hsm.log.len();
    fixture.hsm.create_user("carol", Role::CryptoUser);
    let keyring = fixture.removed.reader.keyring();
    for entry in &fixture.hsm.log[before..] {
        assert!(keyring.open(Purpose::Log, entry).is_err());
    }
    for chunk in (fixture.hsm.applier.snapshot())() {
        assert!(keyring.open(Purpose::Snapshot, &chunk).is_err());
    }
    assert!(
        fixture.removed.applier.install(&mut (fixture.hsm.applier.snapshot())().map(Ok)).is_err()
    );
    // If it still receives the log, it cannot read the new entries.
    catch_up(&mut fixture.removed, &fixture.hsm);
    assert!(fixture.removed.applier.unreadable() > 0);
    // Control: a remaining HSM can, also after a restart from the log or from a snapshot.
    catch_up(&mut fixture.remaining, &fixture.hsm);
    assert_eq!(fixture.remaining.applier.unreadable(), 0);
    let hash = fixture.hsm.state_hash();
    assert_eq!(fixture.remaining.state_hash(), hash);
    for snapshot in [false, true] {
        let mut started = fixture.remaining.restart(snapshot);
        assert_eq!((started.applier.unreadable(), started.state_hash()), (0, hash.clone()));
        assert_eq!(masking_version(&started), masking_version(&fixture.hsm));
        started.create_user("dave", Role::CryptoUser);
    }
}

/// The removed HSM forges a command in the name of a member and an admin under the old key, and a witness appends it
/// immediately.
#[test]
fn commands_under_the_old_masking_key_are_rejected() {
    let mut fixture = Fixture::new();
    let admin = fixture.hsm.log_in("admin", Role::Admin).caller.log_in.unwrap();
    let author =
        Author { user: admin.user, role: admin.role, epoch: admin.epoch, log_in: admin.id };
    let forge = |fixture: &mut Fixture, keyring: &Keyring| {
        let change = Change::Member(MemberChange::Remove(fixture.remaining.reader.this().id));
        let command = Command {
            id: CommandId::from_bytes(random()),
            proposer: fixture.hsm.reader.this().id,
            time: fixture.hsm.now,
            author: Some(author),
            request: None,
            change,
        };
        let reply = Reply::decode(fixture.hsm.commit(command.seal(keyring)).as_slice()).unwrap();
        reply.answer.unwrap()
    };
    let old = fixture.removed.reader.keyring();
    expect_error(forge(&mut fixture, &old), Error::IndexAhead(0));
    assert_eq!(fixture.hsm.reader.members().len(), 2);
    // Control: the same command succeeds under the new key.
    let new = fixture.hsm.reader.keyring();
    expect_done(forge(&mut fixture, &new));
}

/// A write that is in flight during a rotation is rejected as if its HSM were lagging, and succeeds when retried.
#[test]
fn write_in_flight_during_a_rotation_succeeds_on_retry() {
    let mut hsm = Hsm::active();
    let (mut admin, mut other) =
        (hsm.log_in("admin", Role::Admin), hsm.log_in("admin", Role::Admin));
    let (user, role, password) = ("carol".to_owned(), Role::Admin.number(), PASSWORD.to_owned());
    let create = Ask::CreateUser(CreateUser { user, role, password });
    let Begun::Proposed(proposal) = other.begin_as(&hsm, 9, create.clone()) else { panic!() };
    expect_done(admin.ask(&mut hsm, Ask::RotateMaskingKey(Empty {})));
    assert!(rotate(&mut hsm));
    let answer = hsm.commit_proposal(proposal).reply.answer.unwrap();
    expect_error(answer, Error::IndexAhead(0));
    assert_eq!(Error::IndexAhead(0).retry(), Retry::Elsewhere);
    assert!(matches!(other.ask_as(&mut hsm, 9, create), Answer::User(_)));
}

/// The installer, or anyone who copied the disk before activation, has the first masking key.
#[test]
fn key_from_before_activation_cannot_create_an_admin() {
    let mut hsm = Hsm::new();
    let installer = hsm.reader.keyring();
    hsm.initialize();
    hsm.activate();
    // The activation entry holds the admin's id and password verifier.
    assert!(installer.open(Purpose::Log, hsm.log.last().unwrap()).is_err());
    let ticket = logged_in(&mut hsm, "admin", Role::Admin).ticket;
    assert!(installer.open(Purpose::Ticket, &ticket).is_err());
    assert!(hsm.reader.keyring().open(Purpose::Ticket, &ticket).is_ok(), "control");
    assert_eq!(hsm.restart(false).applier.unreadable(), 0);
    let admin = hsm.log_in("admin", Role::Admin).caller.log_in.unwrap();
    let author =
        Author { user: admin.user, role: admin.role, epoch: admin.epoch, log_in: admin.id };
    // The first command under the new key.
    hsm.create_user("app", Role::CryptoUser);
    let id = UserId::from_bytes(random());
    let (name, role, verifier) = (UserName::new("mallory").unwrap(), Role::Admin, verifier());
    let command = Command {
        id: CommandId::from_bytes(random()),
        proposer: hsm.reader.this().id,
        time: hsm.now,
        author: Some(author),
        request: None,
        change: Change::User(UserChange::Create { id, name, role, verifier }),
    };
    let reply = Reply::decode(hsm.commit(command.seal(&installer)).as_slice()).unwrap();
    expect_error(reply.answer.unwrap(), Error::IndexAhead(0));
}

fn logged_in(hsm: &mut Hsm, user: &str, role: Role) -> LoggedIn {
    let client = Secret::random(16).expose().to_vec();
    let (user, password) = (user.to_owned(), PASSWORD.to_owned());
    let ask = LogIn { user, password, role: role.number(), client };
    match hsm.connect().ask(hsm, Ask::LogIn(ask)) {
        Answer::LoggedIn(logged_in) => logged_in,
        answer => panic!("{}", describe(&answer)),
    }
}

/// The removed HSM forges tickets under the old key. A crypto user's work until a real one would have expired; an
/// admin's never do.
#[test]
fn old_key_tickets_fail_for_admins_and_expire_for_crypto_users() {
    let mut fixture = Fixture::new();
    let admin = logged_in(&mut fixture.removed, "admin", Role::Admin);
    let user = logged_in(&mut fixture.removed, "app", Role::CryptoUser);
    let hsm = &mut fixture.hsm;
    let refused = hsm.connect().use_ticket(hsm, &admin.ticket, &admin.secret);
    expect_error(refused, Error::TicketInvalid);
    let resumed = hsm.connect().use_ticket(hsm, &user.ticket, &user.secret);
    let Answer::LoggedIn(renewed) = resumed else { panic!("{}", describe(&resumed)) };
    // Tickets under the new key work on every HSM, including an admin's.
    for logged_in in [renewed, logged_in(hsm, "admin", Role::Admin)] {
        catch_up(&mut fixture.remaining, hsm);
        let remaining = &mut fixture.remaining;
        let resumed =
            remaining.connect().use_ticket(remaining, &logged_in.ticket, &logged_in.secret);
        assert!(matches!(resumed, Answer::LoggedIn(_)), "{}", describe(&resumed));
    }
    // A later expiry in the forged ticket does not help.
    fixture.removed.now = hsm.now.after_ms(limits::REVOCATION_MS);
    let late = logged_in(&mut fixture.removed, "app", Role::CryptoUser);
    hsm.now = fixture.removed.now;
    let refused = hsm.connect().use_ticket(hsm, &late.ticket, &late.secret);
    expect_error(refused, Error::TicketInvalid);
}

/// Anyone can encrypt a key for a member's public receiving key, but an outsider lacks the earlier masking keys.
#[test]
fn member_rejects_a_masking_key_from_an_outsider() {
    let mut fixture = Fixture::new();
    let outsider = {
        let secrets = fixture.hsm.reader.shared().secrets();
        let own = secrets.own().duplicate();
        Secrets::generate(secrets.cluster(), secrets.incarnation(), secrets.hsm(), own)
    };
    let state = fixture.hsm.reader.state();
    let mut made_up = outsider.with_new_masking_key();
    while made_up.masking_version() <= masking_version(&fixture.hsm) {
        made_up = made_up.with_new_masking_key();
    }
    let forged = Renewal::new(&state.members, &made_up).unwrap();
    assert!(forged.open(&fixture.remaining.reader.shared().secrets()).is_none());
    let front = std::iter::once(Ok(forged.front()));
    let mut chunks = front.chain((fixture.hsm.applier.snapshot())().skip(1).map(Ok));
    assert!(fixture.remaining.applier.install(&mut chunks).is_err());
    // Control.
    let genuine = Renewal::new(&state.members, &fixture.hsm.reader.shared().secrets()).unwrap();
    assert!(genuine.open(&fixture.remaining.reader.shared().secrets()).is_some());
}

#[test]
fn requested_rotation_keeps_earlier_data_usable() {
    let mut hsm = Hsm::active();
    assert!(!rotate(&mut hsm));
    let mut user = hsm.log_in("app", Role::CryptoUser);
    expect_error(user.ask(&mut hsm, Ask::RotateMaskingKey(Empty {})), Error::RoleRefused);
    let mut versions = vec![masking_version(&hsm)];
    for _ in 0..2 {
        let mut admin = hsm.log_in("admin", Role::Admin);
        expect_done(admin.ask(&mut hsm, Ask::RotateMaskingKey(Empty {})));
        assert!(rotate(&mut hsm));
        versions.push(masking_version(&hsm));
        // The cluster key and the users from before the rotation still work.
        hsm.log_in("app", Role::CryptoUser);
        assert!(hsm.reader.tls_identity(hsm.now, hsm.now).is_ok());
    }
    assert!(versions.is_sorted_by(|one, next| one < next), "{versions:?}");
    // An HSM that joins now needs all versions.
    let late = hsm.new_joiner(2);
    let mut late = hsm.admit_and_start(&late);
    assert_eq!((late.applier.unreadable(), late.state_hash()), (0, hsm.state_hash()));
}

/// A member asks for the secrets again, and is removed before its request is answered.
#[test]
fn hsm_removed_during_a_handover_gets_no_new_key() {
    let mut hsm = Hsm::active();
    let removed = hsm.new_joiner(2);
    let id = hsm.admit_and_start(&removed).reader.this().id;
    let request = removed.request().unwrap();
    let identity = digest::sha256(&[&request.identity]);
    let before = hsm.reader.shared().state.load_full();
    let mut admin = hsm.log_in("admin", Role::Admin);
    let remove = RemoveHsm { hsm: id.as_bytes().to_vec() };
    expect_done(admin.ask(&mut hsm, Ask::RemoveHsm(remove)));
    assert!(rotate(&mut hsm));
    let from = Prefix::V4([192, 0, 2, 1]);
    let considered = hsm.reader.decide(&before, request, (&identity, from), hsm.now);
    let Some(Joining::Handover(handover)) = considered.ok().unwrap().answer.joining else {
        panic!("no handover, although it was a member in that state")
    };
    let (secrets, _) = removed.take(&handover).unwrap();
    assert!(secrets.masking_version() < masking_version(&hsm));
}

/// Masking key versions are limited. An admin cannot use up the last ones, and is warned.
#[test]
fn rotations_are_reserved_for_removing_hsms() {
    let mut hsm = Hsm::active();
    let grow = |hsm: &Hsm, left: usize| {
        let mut secrets = hsm.reader.shared().secrets().duplicate();
        while secrets.masking_keys_left() > left {
            secrets = secrets.with_new_masking_key();
        }
        hsm.reader.shared().use_secrets(secrets);
    };
    let warned = |hsm: &mut Hsm| {
        let Answer::Status(status) = hsm.connect().ask(hsm, Ask::Status(Empty {})) else {
            panic!()
        };
        status.warnings.iter().any(|warning| warning.contains("masking key"))
    };
    grow(&hsm, limits::MASKING_KEYS_KEPT + 1);
    let mut admin = hsm.log_in("admin", Role::Admin);
    assert!(!warned(&mut hsm));
    expect_done(admin.ask(&mut hsm, Ask::RotateMaskingKey(Empty {})));
    assert!(rotate(&mut hsm) && warned(&mut hsm));
    expect_error(admin.ask(&mut hsm, Ask::RotateMaskingKey(Empty {})), Error::MaskingKeyLimit);
    let removed = hsm.new_joiner(2);
    let id = hsm.admit_and_start(&removed).reader.this().id;
    let remove = RemoveHsm { hsm: id.as_bytes().to_vec() };
    expect_done(admin.ask(&mut hsm, Ask::RemoveHsm(remove)));
    assert!(rotate(&mut hsm));
}
