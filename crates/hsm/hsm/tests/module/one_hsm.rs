//! An in-memory HSM for tests: proposals are applied immediately, jobs run inline, and the log is a list.
//!
//! The fuzz properties (`fuzz/properties`) include this file too.

use std::net::{IpAddr, Ipv4Addr};

use casemate_crypto::{Hash, digest, ec, hmac};
use casemate_hsm::{
    Answered, Applier, Call, Caller, CallerChange, Considered, Joiner, Outcome, Proposal, Reader,
    Restored, Secrets, Settings, SystemEntropy, ThisHsm, Time,
};
use casemate_protocol::identity::{ClusterId, HsmId, Incarnation};
use casemate_protocol::messages::{
    Activate, AddHsm, Answer, Ask, ChangeSettings, CreateUser, CustomersWord, Empty, Initialize,
    JoinRequest, Joining, LogIn, Request, UseTicket,
};
use casemate_protocol::{Error, Role, statements};
use prost::Message as _;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateSigningRequestParams, DnType,
    IsCa, Issuer, KeyPair, SigningKey as _,
};

pub(crate) const PASSWORD: &str = "correct horse";

pub(crate) struct Hsm {
    pub(crate) reader: Reader,
    pub(crate) applier: Applier,
    pub(crate) ca: Certificate,
    pub(crate) ca_key: KeyPair,
    pub(crate) ca_params: CertificateParams,
    secrets: Vec<u8>,
    this: ThisHsm,
    pub(crate) log: Vec<Vec<u8>>,
    pub(crate) now: Time,
}

pub(crate) struct Connection {
    pub(crate) caller: Caller,
    sequence: u64,
}

/// A request that was driven up to its reply or proposal.
pub(crate) enum Begun {
    Answered(Answered),
    Proposed(Proposal),
}

pub(crate) fn expect_error(answer: Answer, error: Error) {
    let Answer::Error(found) = answer else {
        panic!("expected {error:?}, but the request succeeded")
    };
    assert_eq!(Error::from(found), error);
}

pub(crate) fn expect_done(answer: Answer) {
    assert!(matches!(answer, Answer::Done(_)), "{}", describe(&answer));
}

impl Hsm {
    pub(crate) fn new() -> Self {
        Self::with(Settings { password_rounds: 10, public_objects: true, ..Settings::default() })
    }

    pub(crate) fn with(settings: Settings) -> Self {
        Self::created_by(|this, _, _, now| {
            casemate_hsm::create(&settings, this, &SystemEntropy, now).unwrap()
        })
    }

    /// `create` also gets the customer's CA and its key.
    pub(crate) fn created_by(
        create: impl FnOnce(&ThisHsm, &Certificate, &KeyPair, Time) -> (Secrets, Vec<u8>),
    ) -> Self {
        let this = ThisHsm {
            id: HsmId::from_bytes([1; 10]),
            address: "127.0.0.1:2223".to_owned(),
            peer_address: "127.0.0.1:2224".to_owned(),
            zone: "1".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            protection: "file".to_owned(),
            has_pool_key: false,
        };
        let now = Time(1_800_000_000_000);
        let ca_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut ca_params = CertificateParams::default();
        ca_params.distinguished_name.push(DnType::CommonName, "customer");
        ca_params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = ca_params.self_signed(&ca_key).unwrap();
        let (secrets, genesis) = create(&this, &ca, &ca_key, now);
        let exported = secrets.export().expose().to_vec();
        let (reader, applier) =
            casemate_hsm::start(secrets, this.clone(), Box::new(SystemEntropy)).unwrap();
        let mut hsm = Self {
            reader,
            applier,
            ca,
            ca_key,
            ca_params,
            secrets: exported,
            this,
            log: vec![],
            now,
        };
        hsm.commit(genesis);
        hsm
    }

    /// An activated cluster with the crypto user `app`.
    pub(crate) fn active() -> Self {
        Self::active_with(Settings {
            password_rounds: 10,
            public_objects: true,
            ..Settings::default()
        })
    }

    pub(crate) fn active_with(settings: Settings) -> Self {
        let mut hsm = Self::with(settings);
        hsm.initialize();
        hsm.activate();
        hsm.create_user("app", Role::CryptoUser);
        hsm
    }

    pub(crate) fn commit_proposal(&mut self, proposal: Proposal) -> Answered {
        if let Some(secrets) = proposal.persist {
            self.secrets = secrets.expose().to_vec();
        }
        let applied = self.commit(proposal.entry);
        (proposal.finish)(Ok(&applied))
    }

    pub(crate) fn commit(&mut self, entry: Vec<u8>) -> Vec<u8> {
        let reply = self.applier.apply(self.applier.index() + 1, &entry);
        self.applier.publish();
        self.log.push(entry);
        reply
    }

    pub(crate) fn store_secrets(&mut self, secrets: &[u8]) {
        self.secrets = secrets.to_vec();
    }

    /// The secrets as the daemon would have stored them.
    pub(crate) fn stored_secrets(&self) -> Secrets {
        Secrets::import(&self.secrets).unwrap()
    }

    /// Starts another instance with the same secrets, from the log or from a snapshot.
    pub(crate) fn restart(&self, snapshot: bool) -> Self {
        self.start_another(self.stored_secrets(), self.this.clone(), snapshot)
    }

    /// Restarts this HSM with another peer address.
    pub(crate) fn moved(&self, peer_address: &str) -> Self {
        let this = ThisHsm { peer_address: peer_address.to_owned(), ..self.this.clone() };
        self.start_another(self.stored_secrets(), this, false)
    }

    pub(crate) fn start_another(&self, secrets: Secrets, this: ThisHsm, snapshot: bool) -> Self {
        let exported = secrets.export().expose().to_vec();
        let (reader, mut applier) =
            casemate_hsm::start(secrets, this.clone(), Box::new(SystemEntropy)).unwrap();
        if snapshot {
            let mut chunks = (self.applier.snapshot())().map(Ok);
            applier.install(&mut chunks).unwrap();
        } else {
            for (index, entry) in (1..).zip(&self.log) {
                applier.apply(index, entry);
            }
            applier.publish();
        }
        Self {
            reader,
            applier,
            ca: self.ca_params.self_signed(&self.ca_key).unwrap(),
            ca_key: KeyPair::from_pem(&self.ca_key.serialize_pem()).unwrap(),
            ca_params: self.ca_params.clone(),
            secrets: exported,
            this,
            log: self.log.clone(),
            now: self.now,
        }
    }

    pub(crate) fn snapshot_bytes(&self) -> usize {
        (self.applier.snapshot())().map(|chunk| chunk.len()).sum()
    }

    pub(crate) fn connect(&self) -> Connection {
        let log_in = None;
        let exporter = casemate_crypto::Secret::random(32).expose().try_into().unwrap();
        let source = IpAddr::V4(Ipv4Addr::LOCALHOST);
        Connection {
            caller: Caller { source, certificate: None, exporter, nonce: [9; 32], log_in },
            sequence: 0,
        }
    }

    pub(crate) fn log_in(&mut self, user: &str, role: Role) -> Connection {
        let mut connection = self.connect();
        assert!(matches!(connection.log_in(self, user, role), Answer::LoggedIn(_)));
        connection
    }

    /// Logs a crypto user in, and returns the answer with its ticket.
    pub(crate) fn log_in_for_ticket(&mut self, user: &str) -> Answer {
        self.connect().log_in(self, user, Role::CryptoUser)
    }

    pub(crate) fn cluster(&self) -> ClusterId {
        ClusterId::from_bytes(self.reader.hello([0; 32]).cluster.try_into().unwrap())
    }

    pub(crate) fn certificate(&self) -> String {
        let mut connection = self.connect();
        let mut clone = self.restart(false);
        let Answer::Csr(csr) = connection.ask(&mut clone, Ask::Csr(Empty {})) else { panic!() };
        let mut request = CertificateSigningRequestParams::from_pem(&csr.csr).unwrap();
        request.params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        request.params.not_after = rcgen::date_time_ymd(2040, 1, 1);
        request.params.serial_number = Some(1_u64.into());
        let issuer = Issuer::from_params(&self.ca_params, &self.ca_key);
        request.signed_by(&issuer).unwrap().pem()
    }

    pub(crate) fn initialize(&mut self) {
        let request = Initialize { certificate: self.certificate(), trust_anchor: self.ca.pem() };
        let answer = self.connect().ask(self, Ask::Initialize(request));
        assert!(matches!(answer, Answer::Done(_)), "{}", describe(&answer));
    }

    pub(crate) fn sign_activation(&self, connection: &Connection) -> Vec<u8> {
        let caller = &connection.caller;
        self.ca_key
            .sign(&statements::activation(self.cluster(), &caller.exporter, &caller.nonce))
            .unwrap()
    }

    pub(crate) fn activate(&mut self) {
        let mut connection = self.connect();
        let signature = self.sign_activation(&connection);
        let request =
            Activate { password: PASSWORD.to_owned(), signature, certificate: self.ca.pem() };
        let answer = connection.ask(self, Ask::Activate(request));
        assert!(matches!(answer, Answer::Done(_)), "{}", describe(&answer));
    }

    pub(crate) fn create_user(&mut self, user: &str, role: Role) {
        let mut connection = self.log_in("admin", Role::Admin);
        let request = CreateUser {
            user: user.to_owned(),
            role: role.number(),
            password: PASSWORD.to_owned(),
        };
        assert!(matches!(connection.ask(self, Ask::CreateUser(request)), Answer::User(_)));
    }

    /// Returns a new HSM that wants to join.
    pub(crate) fn new_joiner(&self, number: u8) -> Joiner {
        Joiner::new(self.hsm_numbered(number)).unwrap()
    }

    /// Returns the addresses and zone of the HSM with this number.
    pub(crate) fn hsm_numbered(&self, number: u8) -> ThisHsm {
        let id = HsmId::from_bytes([number; 10]);
        let address = format!("127.0.{number}.1:2223");
        let peer_address = format!("127.0.{number}.1:2224");
        let zone = number.to_string();
        ThisHsm { id, address, peer_address, zone, ..self.this.clone() }
    }

    /// Returns an authorization signed by the customer's CA.
    pub(crate) fn authorization(&self, ends: u64, statement: &[u8]) -> CustomersWord {
        let key = ec::PrivateKey::from_pkcs8(&self.ca_key.serialize_der()).unwrap();
        let signature = key.sign_der(Hash::Sha256, statement).unwrap();
        CustomersWord { ends, signature, certificate: self.ca.pem() }
    }

    /// Returns a change of the join policy with the customer's signature.
    pub(crate) fn signed_policy(&self, change: ChangeSettings) -> Ask {
        let ends = self.now.seconds() + 60;
        let policy = (change.join_policy.unwrap_or(0), change.measurements.as_ref());
        let statement = statements::join_policy(self.cluster(), self.incarnation(), policy, ends);
        Ask::ChangeSettings(ChangeSettings {
            word: Some(self.authorization(ends, &statement)),
            ..change
        })
    }

    /// Starts the cluster that was restored from a backup of this one.
    pub(crate) fn restored(&self, restored: Restored) -> Self {
        let secrets = restored.secrets().export().expose().to_vec();
        let entropy = Box::new(SystemEntropy);
        let (reader, applier, entry) = casemate_hsm::start_restored(restored, entropy, self.now);
        let this = reader.this().clone();
        let ca = self.ca_params.self_signed(&self.ca_key).unwrap();
        let ca_key = KeyPair::from_pem(&self.ca_key.serialize_pem()).unwrap();
        let (ca_params, now, log) = (self.ca_params.clone(), self.now, vec![]);
        let mut hsm = Self { reader, applier, ca, ca_key, ca_params, secrets, this, log, now };
        hsm.commit(entry);
        hsm
    }

    /// Submits a join request.
    pub(crate) fn consider(&self, request: &JoinRequest) -> Considered {
        self.consider_from([192, 0, 2, 1], request)
    }

    /// Submits a join request from `address`.
    pub(crate) fn consider_from(&self, address: [u8; 4], request: &JoinRequest) -> Considered {
        let identity = digest::sha256(&[&request.identity]);
        self.reader.consider(request.clone(), (&identity, address.into()), self.now)
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        let hello = self.reader.hello([0; 32]);
        Incarnation::from_bytes(hello.incarnation.try_into().unwrap())
    }

    /// Returns the customer's signed admission of an HSM, valid for `seconds`.
    pub(crate) fn admission(&self, request: &JoinRequest, seconds: u64) -> AddHsm {
        let ends = self.now.seconds() + seconds;
        let statement = statements::admission(self.cluster(), self.incarnation(), request, ends);
        self.signed_admission(request, ends, &statement)
    }

    pub(crate) fn signed_admission(
        &self,
        request: &JoinRequest,
        ends: u64,
        statement: &[u8],
    ) -> AddHsm {
        let key = ec::PrivateKey::from_pkcs8(&self.ca_key.serialize_der()).unwrap();
        let signature = key.sign_der(Hash::Sha256, statement).unwrap();
        AddHsm { request: Some(request.clone()), ends, signature, certificate: self.ca.pem() }
    }

    /// Admits an HSM, and starts it on this one's log.
    pub(crate) fn admit_and_start(&mut self, joiner: &Joiner) -> Self {
        let request = joiner.request().unwrap();
        let mut admin = self.log_in("admin", Role::Admin);
        let admission = self.admission(&request, 60);
        expect_done(admin.ask(self, Ask::AddHsm(admission)));
        self.second(joiner)
    }

    /// Starts an admitted HSM on this one's log.
    pub(crate) fn second(&self, joiner: &Joiner) -> Self {
        let request = joiner.request().unwrap();
        let Some(Joining::Handover(handover)) = self.consider(&request).answer.joining else {
            panic!("the HSM was not admitted")
        };
        let (secrets, _) = joiner.take(&handover).unwrap();
        let (address, peer_address) = (request.address.clone(), request.peer_address.clone());
        let zone = request.zone;
        let this = ThisHsm { id: joiner.id(), address, peer_address, zone, ..self.this.clone() };
        self.start_another(secrets, this, false)
    }

    pub(crate) fn state_hash(&mut self) -> Vec<u8> {
        let mut connection = self.connect();
        let Answer::Status(status) = connection.ask(self, Ask::Status(Empty {})) else { panic!() };
        status.state_hash
    }
}

pub(crate) fn describe(answer: &Answer) -> String {
    match answer {
        Answer::Error(error) => Error::from(*error).to_string(),
        _ => "another answer".to_owned(),
    }
}

impl Connection {
    pub(crate) fn ask(&mut self, hsm: &mut Hsm, ask: Ask) -> Answer {
        self.sequence += 1;
        self.ask_as(hsm, self.sequence, ask)
    }

    pub(crate) fn ask_as(&mut self, hsm: &mut Hsm, sequence: u64, ask: Ask) -> Answer {
        let begun = self.begin_as(hsm, sequence, ask);
        self.complete(hsm, begun)
    }

    /// Commits the request's proposal, if it has one, and returns the answer.
    pub(crate) fn complete(&mut self, hsm: &mut Hsm, begun: Begun) -> Answer {
        let answered = match begun {
            Begun::Answered(answered) => answered,
            Begun::Proposed(proposal) => hsm.commit_proposal(proposal),
        };
        match answered.caller {
            CallerChange::Same => {}
            CallerChange::LoggedIn(log_in) => self.caller.log_in = Some(log_in),
            CallerChange::LoggedOut => self.caller.log_in = None,
        }
        answered.reply.answer.unwrap()
    }

    /// Drives a request up to its reply or proposal, without committing.
    pub(crate) fn begin(&mut self, hsm: &Hsm, ask: Ask) -> Begun {
        self.sequence += 1;
        self.begin_as(hsm, self.sequence, ask)
    }

    /// Returns a request's first outcome, without running any job.
    pub(crate) fn outcome(&mut self, hsm: &Hsm, ask: Ask) -> Outcome {
        self.sequence += 1;
        let request = Request { ask: Some(ask), ..Request::default() };
        self.outcome_as(hsm, self.sequence, request.encode_to_vec())
    }

    fn outcome_as(&self, hsm: &Hsm, sequence: u64, request: Vec<u8>) -> Outcome {
        let call = Call { sequence, request: request.into(), now: hsm.now };
        hsm.reader.handle(&self.caller, call)
    }

    pub(crate) fn begin_as(&self, hsm: &Hsm, sequence: u64, ask: Ask) -> Begun {
        self.send(hsm, sequence, Request { ask: Some(ask), ..Request::default() })
    }

    /// Like `begin_as`, for a request that is marked as a retry.
    pub(crate) fn begin_again(&self, hsm: &Hsm, sequence: u64, ask: Ask) -> Begun {
        self.send(hsm, sequence, Request { ask: Some(ask), repeated: true, ..Request::default() })
    }

    pub(crate) fn send(&self, hsm: &Hsm, sequence: u64, request: Request) -> Begun {
        self.send_encoded(hsm, sequence, request.encode_to_vec())
    }

    pub(crate) fn send_encoded(&self, hsm: &Hsm, sequence: u64, request: Vec<u8>) -> Begun {
        let mut outcome = self.outcome_as(hsm, sequence, request);
        loop {
            outcome = match outcome {
                Outcome::Reply(answered) => return Begun::Answered(answered),
                Outcome::Offload(job)
                | Outcome::Stretch(job)
                | Outcome::Report(job)
                | Outcome::ConfirmThen(job) => job(),
                Outcome::WaitFor(wait) => return Begun::Answered(wait.late()),
                Outcome::Propose(proposal) => return Begun::Proposed(proposal),
            };
        }
    }

    pub(crate) fn log_in(&mut self, hsm: &mut Hsm, user: &str, role: Role) -> Answer {
        let client = casemate_crypto::Secret::random(16).expose().to_vec();
        let (user, password) = (user.to_owned(), PASSWORD.to_owned());
        self.ask(hsm, Ask::LogIn(LogIn { user, password, role: role.number(), client }))
    }

    pub(crate) fn use_ticket(&mut self, hsm: &mut Hsm, ticket: &[u8], secret: &[u8]) -> Answer {
        let ask = self.ticket(ticket, secret);
        self.ask(hsm, ask)
    }

    /// The request that uses a ticket on this connection.
    pub(crate) fn ticket(&self, ticket: &[u8], secret: &[u8]) -> Ask {
        let nonce = [3; 32];
        let message = statements::ticket_proof(&self.caller.exporter, &nonce);
        let proof = hmac::sign(Hash::Sha256, secret, &[&message]).as_ref().to_vec();
        Ask::UseTicket(UseTicket { ticket: ticket.to_vec(), nonce: nonce.to_vec(), proof })
    }
}
