//! Dual control: a cluster whose admins and crypto users have registered approval keys.

mod admins;
mod keys;
mod opening;
mod private_data;
mod replacement;
mod second_factor;
mod veto;

use std::collections::BTreeMap;

use casemate_crypto::{Hash, Secret, container, digest, ec, ed25519, rsa};
use casemate_protocol::messages::{
    Answer, Approval, ApproverSignature, Ask, ChangeUserKeys, QuorumAsk, QuorumRequest,
    QuorumValue, Reply, Request, TokenRequest,
};
use casemate_protocol::quorum::Service;
use casemate_protocol::{Error, Role};

use crate::one_hsm::{Begun, Connection, Hsm, PASSWORD, describe, expect_done};

const ADMINS: [&str; 3] = ["admin", "second", "third"];
const CRYPTO_USERS: [&str; 3] = ["app", "bob", "carol"];

fn role_of(user: &str) -> Role {
    if ADMINS.contains(&user) { Role::Admin } else { Role::CryptoUser }
}

struct Key {
    pkcs8: Secret,
    spki: Vec<u8>,
}

impl Key {
    fn ec() -> Self {
        let key = ec::PrivateKey::generate(ec::Curve::P256).unwrap();
        Self { pkcs8: key.to_pkcs8().unwrap(), spki: key.public_key().unwrap().to_spki().unwrap() }
    }

    fn rsa() -> Self {
        let key = rsa::PrivateKey::generate(2_048, rsa::PUBLIC_EXPONENT).unwrap();
        Self { pkcs8: key.to_pkcs8().unwrap(), spki: key.public_key().to_spki().unwrap() }
    }

    fn ed25519() -> Self {
        let key = ed25519::PrivateKey::generate().unwrap();
        let prefix = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
        Self { pkcs8: key.to_pkcs8().unwrap(), spki: [&prefix[..], key.public_key()].concat() }
    }

    fn sign(&self, user: &str, statement: &[u8]) -> ApproverSignature {
        let token = digest::sha256(&[statement]);
        let is_ed25519 = ed25519::PrivateKey::from_pkcs8(self.pkcs8.expose()).is_ok();
        let message = if is_ed25519 { &token } else { statement };
        let signature = container::sign(self.pkcs8.expose(), Hash::Sha256, message).unwrap();
        ApproverSignature { user: user.to_owned(), role: role_of(user).number(), signature }
    }

    fn prove(&self, statement: Vec<u8>) -> Approval {
        Approval { signatures: vec![self.sign("", &statement)], statement }
    }
}

fn quorum(ask: QuorumAsk) -> Ask {
    Ask::Quorum(QuorumRequest { ask: Some(ask) })
}

fn set_value(service: Service, value: u64) -> Ask {
    quorum(QuorumAsk::SetValue(QuorumValue { service: service.number(), value }))
}

fn keys_of(user: &str) -> ChangeUserKeys {
    let (role, present) = (role_of(user).number(), PASSWORD.to_owned());
    ChangeUserKeys { user: user.to_owned(), role, present, ..ChangeUserKeys::default() }
}

fn change_keys(change: ChangeUserKeys) -> Ask {
    quorum(QuorumAsk::ChangeUserKeys(Box::new(change)))
}

fn refusal(reply: &Reply) -> Option<Error> {
    if let Some(Answer::Error(error)) = reply.answer { Some(error.into()) } else { None }
}

struct Fixture {
    hsm: Hsm,
    connections: BTreeMap<&'static str, Connection>,
    keys: BTreeMap<&'static str, Key>,
    sequence: u64,
}

impl Fixture {
    fn new() -> Self {
        Self::on(Hsm::active())
    }

    /// `hsm` has the crypto user `app`.
    fn on(mut hsm: Hsm) -> Self {
        for user in ["second", "third", "bob", "carol"] {
            hsm.create_user(user, role_of(user));
        }
        let users = || ADMINS.into_iter().chain(CRYPTO_USERS);
        let connections = users().map(|user| (user, hsm.log_in(user, role_of(user)))).collect();
        let mut fixture = Self { hsm, connections, keys: BTreeMap::new(), sequence: 100 };
        for user in users() {
            let key = if user == "second" { Key::ed25519() } else { Key::ec() };
            let registration = fixture.registration(user, user, &key);
            fixture.done(user, change_keys(registration), &[]);
            fixture.keys.insert(user, key);
        }
        fixture
    }

    /// Only the service `user` needs two approvals.
    fn two_of_three() -> Self {
        let mut fixture = Self::new();
        expect_done(fixture.done("admin", set_value(Service::User, 2), &[]));
        fixture
    }

    /// The request by which `by` would register `key` for `user`.
    fn registration(&mut self, by: &str, user: &str, key: &Key) -> ChangeUserKeys {
        let proof = Some(key.prove(self.token(by, Service::Registration, 0)));
        ChangeUserKeys { quorum: Some(key.spki.clone()), proof, ..keys_of(user) }
    }

    fn begin(&mut self, user: &str, ask: Ask, approvals: &[&Approval]) -> Begun {
        self.sequence += 1;
        let approvals = approvals.iter().copied().cloned().collect();
        let request = Request { ask: Some(ask), approvals, ..Request::default() };
        self.connections[user].send(&self.hsm, self.sequence, request)
    }

    fn finish(&mut self, begun: Begun) -> Reply {
        match begun {
            Begun::Answered(answered) => answered.reply,
            Begun::Proposed(proposal) => self.hsm.commit_proposal(proposal).reply,
        }
    }

    fn ask(&mut self, user: &str, ask: Ask, approvals: &[&Approval]) -> Reply {
        let begun = self.begin(user, ask, approvals);
        self.finish(begun)
    }

    /// Sends the previous request again, as a client does that got no reply.
    fn retry(&mut self, user: &str, ask: Ask, approval: &Approval) -> Reply {
        let approvals = vec![approval.clone()];
        let request = Request { ask: Some(ask), approvals, repeated: true, ..Request::default() };
        let begun = self.connections[user].send(&self.hsm, self.sequence, request);
        self.finish(begun)
    }

    #[track_caller]
    fn done(&mut self, user: &str, ask: Ask, approvals: &[&Approval]) -> Answer {
        let answer = self.ask(user, ask, approvals).answer.unwrap();
        assert!(!matches!(answer, Answer::Error(_)), "{}", describe(&answer));
        answer
    }

    #[track_caller]
    fn refused(&mut self, user: &str, ask: Ask, approvals: &[&Approval], error: Error) {
        assert_eq!(refusal(&self.ask(user, ask, approvals)), Some(error));
    }

    fn issue(&mut self, user: &str, request: TokenRequest) -> Vec<u8> {
        let answer = self.done(user, quorum(QuorumAsk::GenerateToken(request)), &[]);
        let Answer::Statement(statement) = answer else { panic!("no statement") };
        statement
    }

    fn token(&mut self, user: &str, service: Service, key: u64) -> Vec<u8> {
        self.issue(user, TokenRequest { service: service.number(), key, command: String::new() })
    }

    fn signed(&self, statement: Vec<u8>, approvers: &[&str]) -> Approval {
        let signatures = approvers.iter().map(|user| self.keys[user].sign(user, &statement));
        Approval { signatures: signatures.collect(), statement }
    }

    fn approval(&mut self, user: &str, service: Service, key: u64, approvers: &[&str]) -> Approval {
        let statement = self.token(user, service, key);
        self.signed(statement, approvers)
    }

    /// Sends a request without approval, generates the bound token that the refusal asks for, and signs it.
    #[track_caller]
    fn bound(&mut self, user: &str, ask: Ask, approvers: &[&str]) -> Approval {
        let reply = self.ask(user, ask, &[]);
        assert_eq!(refusal(&reply), Some(Error::QuorumRequired));
        let statement = self.issue(user, *reply.needed_token.unwrap());
        self.signed(statement, approvers)
    }
}
