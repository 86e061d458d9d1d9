//! An attacker who controls a disk, a backup or a voter injects log entries: modified commands, commands of another
//! cluster or incarnation, and replays. None takes effect.

use casemate_crypto::Secret;
use casemate_protocol::Error;
use casemate_protocol::identity::{
    ClientInstance, ClusterId, CommandId, Epoch, HsmId, Incarnation, ObjectNumber, UserId,
};
use casemate_protocol::limits::RETRY_WINDOW_REPLIES;

use super::{ADMIN, ALICE, BOB, Bench, CAROL, NOW, author, command, key_of, secrets, verifier};
use crate::commands::author::Author;
use crate::commands::objects::ObjectCommand;
use crate::commands::quorum::approval::Approvals;
use crate::commands::users::UserChange;
use crate::commands::{Change, Command, Request};
use crate::limits;
use crate::sealing::keyring::Keyring;
use crate::sealing::purpose::Purpose;
use crate::sealing::secrets::{HsmKeys, Secrets};
use crate::state::retry_window::RequestId;

fn request(user: UserId, sequence: u64) -> Option<Request> {
    let client = ClientInstance::from_bytes([1; 16]);
    Some(Request {
        id: RequestId { user, client, sequence },
        digest: [1; 32],
        rest: None,
        approvals: Approvals::default(),
    })
}

fn delete(by: Author, sequence: u64) -> Command {
    let change = Change::User(UserChange::Delete { user: CAROL });
    Command { request: request(by.user, sequence), ..command(Some(by), change) }
}

#[test]
fn modified_or_truncated_command_has_no_effect() {
    let mut bench = Bench::new();
    let entry = bench.seal(&delete(author(ADMIN), 1));
    let before = bench.effective_hash();
    for at in 0..entry.len() {
        for bit in [0x01, 0x80] {
            let mut forged = entry.clone();
            forged[at] ^= bit;
            assert_eq!(bench.apply(&forged), Err(Error::Internal), "byte {at}");
        }
        assert_eq!(bench.apply(&entry[..at]), Err(Error::Internal), "truncated at {at}");
    }
    assert_eq!(bench.apply(&[entry.clone(), vec![0]].concat()), Err(Error::Internal));
    assert_eq!(bench.effective_hash(), before);
    // Control: the unmodified entry takes effect.
    assert_eq!(bench.apply(&entry), Ok(()));
    assert_ne!(bench.effective_hash(), before);
}

/// Returns the same keys, with one id flipped in the exported form.
fn with_other(bytes: usize, place: usize) -> Secrets {
    let mut exported = secrets_of_bench().expose().to_vec();
    let domain = 4 + "casemate/secrets/v1".len();
    let end = domain + place + bytes;
    exported[domain + place..end].iter_mut().for_each(|byte| *byte ^= 0xff);
    Secrets::import(&exported).unwrap()
}

thread_local! {
    static SECRETS: Secret = secrets().export();
}

fn secrets_of_bench() -> Secret {
    SECRETS.with(|secrets| Secret::from_slice(secrets.expose()))
}

fn bench_with_known_secrets() -> Bench {
    let bench = Bench::new();
    bench.applier.shared.use_secrets(Secrets::import(secrets_of_bench().expose()).unwrap());
    bench
}

#[test]
fn commands_of_another_cluster_incarnation_or_purpose_do_nothing() {
    let mut bench = bench_with_known_secrets();
    let before = bench.effective_hash();
    let command = delete(author(ADMIN), 1);
    let other_keys = {
        let (cluster, incarnation) =
            (ClusterId::from_bytes([7; 10]), Incarnation::from_bytes([8; 16]));
        let hsm = HsmId::from_bytes([1; 10]);
        Secrets::generate(cluster, incarnation, hsm, HsmKeys::generate().unwrap())
    };
    for (who, secrets) in [
        ("a cluster with the same ids and other keys", other_keys),
        ("another cluster with the same keys", with_other(10, 0)),
        ("another incarnation with the same masking key", with_other(16, 10)),
    ] {
        let forged = command.seal(&Keyring::new(&secrets));
        assert_eq!(bench.apply(&forged), Err(Error::Internal), "{who}");
    }
    // A blob that this HSM sealed for another purpose is not a command.
    let keyring = bench.applier.shared.keyring();
    let opened = keyring.open(Purpose::Log, &command.seal(&keyring)).unwrap();
    for purpose in [Purpose::Token, Purpose::Snapshot, Purpose::Session, Purpose::Ticket] {
        let forged = keyring.seal(purpose, &opened.fields, opened.plaintext.expose());
        assert_eq!(bench.apply(&forged), Err(Error::Internal), "{purpose:?}");
    }
    assert_eq!(bench.effective_hash(), before);
    let genuine = keyring.seal(Purpose::Log, &opened.fields, opened.plaintext.expose());
    assert_eq!(bench.apply(&genuine), Ok(()));
}

#[test]
fn command_under_a_missing_masking_key_has_no_effect() {
    let mut bench = Bench::new();
    let old = bench.seal(&delete(author(ADMIN), 1));
    let secrets = bench.applier.shared.secrets();
    bench.applier.shared.use_secrets(secrets.with_new_masking_key());
    let secrets = bench.applier.shared.secrets();
    bench.applier.shared.use_secrets(secrets.without_masking_keys_before(2));
    assert_eq!(bench.apply(&old), Err(Error::Internal));
    let new = bench.seal(&delete(author(ADMIN), 1));
    assert_eq!(bench.apply(&new), Ok(()));
}

/// A command is replayed byte for byte, and resealed as it would be after a client's retry.
#[test]
fn copies_of_a_command_take_effect_once() {
    let mut bench = Bench::new();
    let create = |bench: &Bench, sequence| {
        let change = Change::Objects(ObjectCommand::Create(bench.sealed(key_of(ALICE))));
        Command { request: request(ALICE, sequence), ..command(Some(author(ALICE)), change) }
    };
    let first = create(&bench, 1);
    let entry = bench.seal(&first);
    assert_eq!(bench.apply(&entry), Ok(()));
    let before = bench.effective_hash();
    assert_eq!(bench.apply(&entry), Ok(()), "the first reply");
    let sealed_again = bench.seal(&Command { id: CommandId::from_bytes([0; 16]), ..first });
    assert_eq!(bench.apply(&sealed_again), Ok(()), "the first reply");
    assert_eq!(bench.effective_hash(), before);
    // Also after later requests have evicted its reply.
    for sequence in 2..RETRY_WINDOW_REPLIES as u64 + 3 {
        let change = Change::Objects(ObjectCommand::Destroy { number: ObjectNumber(99) });
        let other = command(Some(author(ALICE)), change);
        let other = bench.seal(&Command { request: request(ALICE, sequence), ..other });
        assert_eq!(bench.apply(&other), Err(Error::ObjectNotFound));
    }
    assert_eq!(bench.apply(&entry), Err(Error::RequestTooOld));
    // And after its client has been dropped from the window.
    let tick = |bench: &mut Bench, ms| {
        let change = Change::User(UserChange::Lock { user: BOB, epoch: Epoch(99) });
        let tick = Command { time: NOW.after_ms(ms), ..command(None, change) };
        let tick = bench.seal(&tick);
        assert_eq!(bench.apply(&tick), Err(Error::Busy(0)));
    };
    (0..200).for_each(|_| tick(&mut bench, limits::RETRY_CLIENT_MS * 2));
    assert_eq!(bench.apply(&entry), Err(Error::RequestTooOld));
    assert_eq!(bench.effective_hash(), before);
}

/// An internal command is deduplicated by its id, and rejected as too old once that is evicted.
#[test]
fn a_copy_of_a_lock_does_not_lock_again() {
    let mut bench = Bench::new();
    let change = Change::User(UserChange::Lock { user: BOB, epoch: Epoch(1) });
    let entry = bench.seal(&command(None, change));
    assert_eq!(bench.apply(&entry), Ok(()));
    let change = Change::User(UserChange::Password {
        user: BOB,
        verifier: verifier(),
        from: None,
        overlap: None,
    });
    let unlock = bench.seal(&command(Some(author(ADMIN)), change));
    assert_eq!(bench.apply(&unlock), Ok(()));
    let before = bench.effective_hash();
    assert_eq!(bench.apply(&entry), Ok(()), "the first reply");
    assert_eq!(bench.effective_hash(), before);
    // A lock that was proposed before the password change, but is applied after it.
    let change = Change::User(UserChange::Lock { user: BOB, epoch: Epoch(1) });
    let late = bench.seal(&command(None, change));
    assert_eq!(bench.apply(&late), Err(Error::Busy(0)));
    for number in 0..limits::UNASKED_COMMANDS_MAX as u64 + 1 {
        let change = Change::User(UserChange::Lock { user: BOB, epoch: Epoch(99) });
        let other = Command { time: NOW.after_ms(1 + number / 100), ..command(None, change) };
        let other = bench.seal(&other);
        assert_eq!(bench.apply(&other), Err(Error::Busy(0)));
    }
    assert_eq!(bench.apply(&entry), Err(Error::RequestTooOld));
    assert_eq!(bench.effective_hash(), before);
}

/// Mallory can neither read the reply to another user's request nor use up its id.
#[test]
fn command_for_another_users_request_is_rejected() {
    let mut bench = Bench::new();
    let before = bench.effective_hash();
    let forged = Command { request: request(ALICE, 1), ..delete(author(ADMIN), 1) };
    let forged = bench.seal(&forged);
    assert_eq!(bench.apply(&forged), Err(Error::Internal));
    assert_eq!(bench.effective_hash(), before);
    let other_body = {
        let mut other = delete(author(ADMIN), 7);
        other.request = other.request.map(|request| Request { digest: [9; 32], ..request });
        other
    };
    let (first, other) = (bench.seal(&delete(author(ADMIN), 7)), bench.seal(&other_body));
    assert_eq!(bench.apply(&first), Ok(()));
    assert_eq!(bench.apply(&other), Err(Error::RequestIdReused));
}
