//! The confused deputy: a sealed blob is presented for another purpose or by another caller, with the key cache cold
//! and warm. Only the intended use succeeds, and the cache makes no difference.

use bytes::Bytes;
use casemate_protocol::messages::{
    Answer, Ask, Empty, GenerateKey, MadeObject, MechanismUse, ObjectAndTemplate, ObjectReference,
    Operation,
};
use casemate_protocol::{Attribute, AttributeType, Error, Mechanism, Role, Template};

use super::one_hsm::{Connection, Hsm, expect_done};
use crate::sealing::purpose::Purpose;
use crate::{limits, tests};

/// The callers who might present a blob that was sealed for one login of `app`.
struct Callers {
    same_log_in: Connection,
    other_log_in: Connection,
    other_user: Connection,
    admin: Connection,
    nobody: Connection,
    /// A login of the same user that has logged out.
    logged_out: Connection,
    /// A user of the same name on another cluster.
    other_cluster: Connection,
}

impl Callers {
    fn all(&mut self) -> [(&'static str, &mut Connection); 7] {
        [
            ("the same login", &mut self.same_log_in),
            ("another login of the owner", &mut self.other_log_in),
            ("another user", &mut self.other_user),
            ("an admin", &mut self.admin),
            ("nobody", &mut self.nobody),
            ("after logout", &mut self.logged_out),
            ("another cluster", &mut self.other_cluster),
        ]
    }
}

fn key(token: bool) -> Ask {
    let mut template = Template::default();
    template.set(Attribute::number(AttributeType::ValueLen, 32));
    template.set(Attribute::flag(AttributeType::Token, token));
    template.set(Attribute::flag(AttributeType::Sign, true));
    let mechanism = Mechanism::AesKeyGen.number();
    Ask::GenerateKey(GenerateKey {
        mechanism: Some(MechanismUse { mechanism, parameter: None }),
        template: Some(template),
    })
}

fn generate(hsm: &mut Hsm, connection: &mut Connection, token: bool) -> ObjectReference {
    match connection.ask(hsm, key(token)) {
        Answer::Made(MadeObject { object: Some(object), .. }) => object,
        _ => panic!("no key was generated"),
    }
}

fn session(bytes: &[u8]) -> ObjectReference {
    ObjectReference { number: 0, session: Bytes::copy_from_slice(bytes) }
}

fn sign(hsm: &mut Hsm, connection: &mut Connection, key: &ObjectReference) -> Option<Error> {
    sign_part(hsm, connection, key, 0, &[]).err()
}

fn sign_part(
    hsm: &mut Hsm,
    connection: &mut Connection,
    key: &ObjectReference,
    part: u32,
    state: &[u8],
) -> Result<Vec<u8>, Error> {
    let mechanism = Mechanism::AesCmac.number();
    let operation = Operation {
        key: Some(key.clone()),
        mechanism: Some(MechanismUse { mechanism, parameter: None }),
        data: Bytes::from_static(b"sixteen bytes of"),
        part,
        state: Bytes::copy_from_slice(state),
        ..Operation::default()
    };
    match connection.ask(hsm, Ask::Sign(operation)) {
        Answer::Data(data) if part == 1 => Ok(data.state.to_vec()),
        Answer::Data(data) => Ok(data.data.to_vec()),
        Answer::Error(error) => Err(error.into()),
        _ => panic!("neither a signature nor an error"),
    }
}

struct Fixture {
    hsm: Hsm,
    owner: Connection,
    callers: Callers,
}

impl Fixture {
    fn new() -> Self {
        let mut hsm = Hsm::active();
        hsm.create_user("other", Role::CryptoUser);
        let owner = hsm.log_in("app", Role::CryptoUser);
        // A second connection of the same login.
        let mut same_log_in = hsm.connect();
        same_log_in.caller.log_in.clone_from(&owner.caller.log_in);
        let mut logged_out = hsm.connect();
        let mut ends = hsm.log_in("app", Role::CryptoUser);
        logged_out.caller.log_in.clone_from(&ends.caller.log_in);
        expect_done(ends.ask(&mut hsm, Ask::LogOut(Empty {})));
        let callers = Callers {
            same_log_in,
            other_log_in: hsm.log_in("app", Role::CryptoUser),
            other_user: hsm.log_in("other", Role::CryptoUser),
            admin: hsm.log_in("admin", Role::Admin),
            nobody: hsm.connect(),
            logged_out,
            other_cluster: Hsm::active().log_in("app", Role::CryptoUser),
        };
        Self { hsm, owner, callers }
    }

    /// Returns who can sign with a key, on an HSM that has never seen it and on one where its owner has just used it.
    fn usable_by(&mut self, reference: &ObjectReference) -> Vec<(&'static str, bool)> {
        let mut opened = Vec::new();
        for warm in [false, true] {
            for (who, connection) in self.callers.all() {
                let mut hsm = self.hsm.restart(true);
                if warm {
                    // This fails, and caches nothing, if the blob is not one of the owner's keys.
                    sign(&mut hsm, &mut self.owner, reference);
                }
                if sign(&mut hsm, connection, reference).is_none() {
                    opened.push((who, warm));
                }
            }
        }
        opened
    }
}

#[test]
fn session_key_works_only_for_its_login_cached_or_not() {
    let mut fixture = Fixture::new();
    let mut owner = fixture.hsm.connect();
    owner.caller.log_in.clone_from(&fixture.owner.caller.log_in);
    let session = generate(&mut fixture.hsm, &mut owner, false);
    let opened = fixture.usable_by(&session);
    assert_eq!(opened, [("the same login", false), ("the same login", true)]);
    // The cache looks up by id, and then compares every byte.
    let mut forged = session.session.to_vec();
    *forged.last_mut().unwrap() ^= 1;
    let forged = ObjectReference { number: 0, session: forged.into() };
    assert_eq!(sign(&mut fixture.hsm, &mut owner, &session), None);
    assert_eq!(sign(&mut fixture.hsm, &mut owner, &forged), Some(Error::SessionKeyVoid));
}

#[test]
fn token_key_works_only_for_its_owner_cached_or_not() {
    let mut fixture = Fixture::new();
    let mut owner = fixture.hsm.connect();
    owner.caller.log_in.clone_from(&fixture.owner.caller.log_in);
    let token = generate(&mut fixture.hsm, &mut owner, true);
    let owners = ["the same login", "another login of the owner"];
    let expected: Vec<_> =
        [false, true].into_iter().flat_map(|warm| owners.map(|who| (who, warm))).collect();
    assert_eq!(fixture.usable_by(&token), expected);
}

/// Blobs sealed for other purposes do not work as session keys for any caller.
#[test]
fn blob_of_another_purpose_is_not_a_session_key() {
    let mut fixture = Fixture::new();
    let mut owner = fixture.hsm.connect();
    owner.caller.log_in.clone_from(&fixture.owner.caller.log_in);
    let token = generate(&mut fixture.hsm, &mut owner, true);
    let chain = sign_part(&mut fixture.hsm, &mut owner, &token, 1, &[]).unwrap();
    assert!(!chain.is_empty());
    let state = &fixture.hsm.applier.state;
    let object = state.objects.iter().next().unwrap();
    let record = object.bytes().to_vec();
    let keyring = fixture.hsm.applier.shared.keyring();
    let ticket = keyring.seal(Purpose::Ticket, object.header_bytes(), &[1; 32]);
    let command = fixture.hsm.log.last().unwrap().clone();
    let chunk = (fixture.hsm.applier.snapshot())().next().unwrap();
    for (what, bytes) in [
        ("a token key's record", record),
        ("a state of CMAC", chain),
        ("a ticket", ticket),
        ("a command of the log", command),
        ("a chunk of a snapshot", chunk),
    ] {
        assert_eq!(fixture.usable_by(&session(&bytes)), [], "{what}");
    }
}

/// Conversely, a session key works neither as a ticket nor as the state of an operation.
#[test]
fn session_key_is_not_a_ticket_or_operation_state() {
    let mut fixture = Fixture::new();
    let mut owner = fixture.hsm.connect();
    owner.caller.log_in.clone_from(&fixture.owner.caller.log_in);
    let blob = generate(&mut fixture.hsm, &mut owner, false);
    let token = generate(&mut fixture.hsm, &mut owner, true);
    let mut thief = fixture.hsm.connect();
    let answer = thief.use_ticket(&mut fixture.hsm, &blob.session, &[0; 32]);
    tests::one_hsm::expect_error(answer, Error::TicketInvalid);
    assert!(sign_part(&mut fixture.hsm, &mut owner, &token, 3, &blob.session).is_err());
    // An operation's state works only with its own key.
    let other = generate(&mut fixture.hsm, &mut owner, true);
    let state = sign_part(&mut fixture.hsm, &mut owner, &token, 1, &[]).unwrap();
    assert!(sign_part(&mut fixture.hsm, &mut owner, &token, 3, &state).is_ok());
    assert!(sign_part(&mut fixture.hsm, &mut owner, &other, 3, &state).is_err());
}

/// After a session key is modified or destroyed, or its login ends, its old blob is invalid on every HSM.
#[test]
fn old_blob_of_a_session_key_is_invalid_on_every_hsm() {
    let mut fixture = Fixture::new();
    let Fixture { hsm, owner, .. } = &mut fixture;
    let before = generate(hsm, owner, false);
    let change = ObjectAndTemplate {
        object: Some(before.clone()),
        template: Some(Template {
            attributes: vec![Attribute::flag(AttributeType::Copyable, false)],
        }),
    };
    let answer = owner.ask(hsm, Ask::SetAttributes(change));
    let Answer::Made(MadeObject { object: Some(after), .. }) = answer else { panic!() };
    for snapshot in [false, true] {
        let mut other = hsm.restart(snapshot);
        assert_eq!(sign(&mut other, owner, &before), Some(Error::SessionKeyVoid));
        assert_eq!(sign(&mut other, owner, &after), None);
    }
    let destroyed = generate(hsm, owner, false);
    assert_eq!(sign(hsm, owner, &destroyed), None);
    expect_done(owner.ask(hsm, Ask::DestroyObject(destroyed.clone())));
    for mut module in [hsm.restart(false), hsm.restart(true)] {
        assert_eq!(sign(&mut module, owner, &destroyed), Some(Error::SessionKeyVoid));
    }
    // If the client crashes without logging out, its session keys expire with its ticket.
    let mut later = hsm.restart(true);
    later.now = later.now.after_ms(limits::TICKET_MS + limits::CLOCK_TOLERANCE_MS);
    assert_eq!(sign(&mut later, owner, &after), Some(Error::TicketInvalid));
    let log_in = owner.caller.log_in.clone();
    expect_done(owner.ask(hsm, Ask::LogOut(Empty {})));
    owner.caller.log_in = log_in;
    assert_eq!(sign(hsm, owner, &after), Some(Error::TicketInvalid));
    assert_eq!(sign(&mut hsm.restart(true), owner, &after), Some(Error::TicketInvalid));
}
