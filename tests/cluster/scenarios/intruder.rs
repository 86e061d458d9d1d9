//! Somebody has the keys of an HSM, and talks to the others by them: what no HSM would say harms none.

use std::fs;
use std::net::TcpStream;

use casemate_crypto::Secret;
use casemate_hsm::{Secrets, Witness, identity_certificate};
use casemate_protocol::Error;
use casemate_protocol::canonical::Reader;
use casemate_protocol::identity::HsmId;
use casemate_protocol::messages::{JoinAnswer, Joining, PeerHello, Standing};
use casemate_raw_client::peer::{Peer, kind};
use casemate_tests::{Build, Cluster, until};
use prost::Message as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use serde_json::{Value, json};

use crate::load::Load;
use crate::{labels, leader, make, only, status};

/// What was found on the disk of an HSM.
pub(crate) struct Intruder {
    /// The member that he says he is.
    pub(crate) node: u64,
    cluster: Vec<u8>,
    incarnation: Vec<u8>,
    certificate: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
}

/// What a module keeps in a file, in the clear.
fn kept(cluster: &Cluster, number: u8, file: &str) -> Vec<u8> {
    let path = cluster.path().join(format!("hsm-{number}/data/{file}"));
    let bytes = fs::read(path).unwrap();
    let (content, _digest) = bytes.split_last_chunk::<32>().unwrap();
    let mut reader = Reader::new(content, "casemate/module-secrets/v1").unwrap();
    assert_eq!(reader.u8().unwrap(), 0, "in the clear");
    reader.bytes().unwrap().to_vec()
}

impl Intruder {
    fn with_the_keys_of(cluster: &Cluster, number: u8) -> Self {
        let secrets = Secrets::import(&kept(cluster, number, "module.sealed")).unwrap();
        let cluster = secrets.cluster().as_bytes().to_vec();
        let belongs = (cluster, secrets.incarnation().as_bytes().to_vec(), secrets.node());
        Self::new((secrets.hsm(), secrets.identity()), belongs)
    }

    pub(crate) fn with_the_keys_of_the_witness(cluster: &Cluster, number: u8) -> Self {
        let witness = Witness::import(&kept(cluster, number, "witness.sealed")).unwrap();
        let seat = witness.seat().unwrap().clone();
        let belongs = (seat.cluster, seat.incarnation, seat.node);
        Self::new((witness.id(), witness.identity()), belongs)
    }

    fn new(
        (id, identity): (HsmId, &Secret),
        (cluster, incarnation, node): (Vec<u8>, Vec<u8>, u64),
    ) -> Self {
        let certificate = identity_certificate(id, identity).unwrap().into();
        let key = PrivatePkcs8KeyDer::from(identity.expose().to_vec());
        Self { node, cluster, incarnation, certificate, key: PrivateKeyDer::Pkcs8(key) }
    }

    fn connect(&self, address: &str) -> Peer {
        Peer::connect(address, &self.certificate, &self.key).unwrap()
    }

    /// What the HSM would say first.
    fn hello(&self) -> PeerHello {
        let standing =
            Standing { start: vec![7; 16], version: u64::MAX >> 1, ..Standing::default() };
        PeerHello {
            protocol: 1,
            cluster: self.cluster.clone(),
            incarnation: self.incarnation.clone(),
            node: self.node,
            standing: Some(standing),
            ..PeerHello::default()
        }
    }

    /// Greets as the HSM would; none if he is not received.
    pub(crate) fn greet(&self, address: &str) -> Option<Peer> {
        let mut peer = self.connect(address);
        peer.send(kind::HELLO, &self.hello().encode_to_vec()).unwrap();
        let hello = peer.receive(kind::HELLO).unwrap();
        (!hello.is_empty()).then_some(peer)
    }

    fn enter(&self, address: &str) -> Peer {
        self.greet(address).unwrap()
    }

    /// First messages that are not received, each with what the log says of it.
    fn unfit(&self) -> [(Vec<u8>, &'static str); 4] {
        let hello = self.hello();
        let other = PeerHello { cluster: vec![1; 10], ..hello.clone() };
        let restored = PeerHello { incarnation: vec![1; 16], ..hello.clone() };
        let another = PeerHello { node: hello.node + 1, ..hello };
        [
            (other.encode_to_vec(), "it belongs to another cluster"),
            (restored.encode_to_vec(), "it belongs to another incarnation of the cluster"),
            (another.encode_to_vec(), "its hello message is invalid"),
            (vec![0xff; 100], "its hello message is invalid"),
        ]
    }
}

/// Somebody with a key of his own.
fn stranger() -> (CertificateDer<'static>, PrivateKeyDer<'static>) {
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    (certificate.der().clone(), PrivateKeyDer::Pkcs8(key))
}

/// An HSM of another cluster, or of another incarnation of this one, and somebody of none: each is turned away, and the log says why.
#[test]
fn whoever_belongs_elsewhere_is_turned_away_with_the_cause_in_the_log() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.dev(&["kill", "3"]).unwrap();
    let intruder = Intruder::with_the_keys_of(&cluster, 3);
    let address = cluster.address().replace(":2223", ":2224");
    let log = || fs::read_to_string(cluster.path().join("hsm-1/log")).unwrap();
    // Of many refusals in one second not all are logged.
    let expect_refusal = |connect: &dyn Fn() -> Peer, hello: &[u8], cause: &str| {
        until(cause, || {
            let mut peer = connect();
            peer.send(kind::HELLO, hello).unwrap();
            assert!(peer.receive(kind::HELLO).unwrap().is_empty(), "{cause}");
            log().contains(cause).then_some(())
        });
    };
    for (hello, cause) in intruder.unfit() {
        expect_refusal(&|| intruder.connect(&address), &hello, cause);
    }
    let (certificate, key) = stranger();
    let connect = || Peer::connect(&address, &certificate, &key).unwrap();
    let hello = intruder.hello().encode_to_vec();
    expect_refusal(&connect, &hello, "this key belongs to no HSM of the cluster");
    make(&cluster.user().unwrap(), "by the two that are there");
}

/// A message as members write it (`crates/cluster/src/transport/message.rs`).
pub(crate) fn message(front: &Value, parts: &[Vec<u8>]) -> Vec<u8> {
    let front = serde_json::to_vec(front).unwrap();
    let mut bytes = vec![1];
    bytes.extend(u32::try_from(parts.len() + 1).unwrap().to_be_bytes());
    for part in std::iter::once(&front).chain(parts) {
        bytes.extend(u32::try_from(part.len()).unwrap().to_be_bytes());
        bytes.extend(part);
    }
    bytes
}

pub(crate) fn id(term: u64, node: u64, index: u64) -> Value {
    json!({ "leader_id": { "term": term, "node_id": node }, "index": index })
}

pub(crate) fn vote(term: u64, node: u64, committed: bool) -> Value {
    json!({ "leader_id": { "term": term, "node_id": node }, "committed": committed })
}

/// An entry of the log: its form, then the commands that it has.
pub(crate) fn entry(log_id: &Value, form: &Value, commands: &[&[u8]]) -> Vec<u8> {
    let front = serde_json::to_vec(&json!([log_id, form])).unwrap();
    let parts = std::iter::once(front.as_slice()).chain(commands.iter().copied());
    parts
        .flat_map(|part| [&u32::try_from(part.len()).unwrap().to_be_bytes()[..], part].concat())
        .collect()
}

/// Messages of Raft by the member `me`, each with what the log says of it.
fn lies(me: u64, other: u64) -> Vec<(Vec<u8>, &'static str)> {
    let append = |vote: Value, prev: Value, entries: &[Vec<u8>]| {
        message(&json!({ "Append": { "vote": vote, "prev": prev, "commit": null } }), entries)
    };
    let nobody = json!({ "Membership": { "configs": [[]], "nodes": {} } });
    let far = id(1, 1, 1 << 40);
    let next = entry(&id(1, 1, (1 << 40) + 1), &nobody, &[]);
    let meta = json!({ "last_log_id": id(1, 1, 1 << 40), "snapshot_id": "x",
        "last_membership": { "log_id": null, "membership": { "configs": [], "nodes": {} } } });
    let piece =
        json!({ "Piece": { "vote": vote(9, me, true), "meta": meta, "offset": 0, "last": true } });
    let campaign =
        |vote: Value| message(&json!({ "Vote": { "vote": vote, "last_log_id": null } }), &[]);
    vec![
        (
            append(vote(99, other, true), Value::Null, &[]),
            "the message claims to be from another member",
        ),
        (append(vote(u64::MAX, me, true), Value::Null, &[]), "the term is too far ahead"),
        (
            append(vote(99, me, true), id(98, me, 1), &[]),
            "the message conflicts with committed entries",
        ),
        (append(vote(99, me, true), far, &[next]), "the membership is invalid"),
        (campaign(vote(u64::MAX - 1, me, false)), "the term is too far ahead"),
        (campaign(vote(99, me, true)), "does not match the sender's role"),
        (message(&piece, &[b"no snapshot".to_vec()]), "the snapshot metadata is invalid"),
        (message(&json!("Propose"), &[b"no command".to_vec()]), "the command cannot be decrypted"),
    ]
}

fn memory_kib(process: i32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[test]
fn the_keys_of_an_hsm_do_not_bring_down_the_others() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    make(&client, "before");
    let leads = leader(&cluster);
    let taken = if leads == 3 { 2 } else { 3 };
    cluster.dev(&["kill", &taken.to_string()]).unwrap();
    let intruder = Intruder::with_the_keys_of(&cluster, taken);
    let (me, address) =
        (intruder.node, cluster.address().replace(".1.1:2223", &format!(".{leads}.1:2224")));
    let log = || fs::read_to_string(cluster.path().join(format!("hsm-{leads}/log"))).unwrap();

    let other =
        status(&only(&cluster, leads)).hsms.into_iter().find(|hsm| hsm.leader).unwrap().node;
    // All the while applications work.
    let load = Load::start(&cluster);
    let mut peer = intruder.enter(&address);
    assert_eq!(peer.key_exchange(), Some(rustls::NamedGroup::X25519MLKEM768));
    for (lie, cause) in lies(me, other) {
        peer.send(kind::REQUEST, &lie).unwrap();
        let reply = peer.receive(kind::REPLY).unwrap();
        assert!(String::from_utf8_lossy(&reply).contains("Unable"), "{cause}");
        assert!(log().contains(cause), "{cause}: {}", log());
    }
    // It would end an HSM that has another history than the one that leads: this one does not lead.
    let index = status(&only(&cluster, leads)).index;
    let head = message(&json!({ "Head": { "index": index, "hash": vec![0; 32] } }), &[]);
    peer.send(kind::REQUEST, &head).unwrap();
    peer.receive(kind::REPLY).unwrap();
    make(&client, "after what no HSM says");

    // He has all secrets that the HSM had when it was copied, and would like those of today.
    let mut peer = intruder.connect(&address);
    peer.send(kind::JOIN, b"let me in").unwrap();
    let answer = JoinAnswer::decode(peer.receive(kind::JOIN).unwrap().as_slice()).unwrap();
    let Some(Joining::Refused(error)) = answer.joining else { panic!("he is let in") };
    assert_eq!(Error::from(error), Error::HsmKnown);

    // Frames: unknown, without an end, cut, and many large ones whose answers nobody reads.
    for frame in [&[0, 0, 0, 1, 99, 0, 0, 0, 0, 0, 0, 0, 0, 1][..], &[0xff; 64]] {
        let mut peer = intruder.enter(&address);
        peer.raw(frame).unwrap();
        assert!(peer.receive(kind::REPLY).is_err());
    }
    let process = cluster.pid_of(leads).unwrap();
    let before = memory_kib(process);
    let mut many = Vec::new();
    for _ in 0..6 {
        let mut peer = intruder.enter(&address);
        for _ in 0..4 {
            // The connection may be given up for the next one.
            let _sent = peer.send(kind::REQUEST, &vec![0; 12 << 20]).is_ok();
        }
        many.push(peer);
    }
    let grown = memory_kib(process).saturating_sub(before);
    assert!(grown < 400 << 10, "{grown} KiB");

    // Connections without an end that say nothing, and requests to join that are none.
    let mut silent: Vec<TcpStream> = Vec::new();
    for round in 0..300 {
        silent.extend(TcpStream::connect(&address));
        if round % 10 == 0 {
            let mut peer = intruder.connect(&address);
            // Another may have taken its place already.
            let _sent = peer.send(kind::JOIN, b"let me in").is_ok();
        }
    }
    make(&client, "while strangers knock");
    assert_eq!(cluster.pid_of(leads), Some(process));
    until("the others are well", || {
        let hsms = status(&only(&cluster, leads)).hsms;
        (hsms.iter().filter(|hsm| hsm.health == "ok").count() == 2).then_some(())
    });
    assert!(!log().contains("panicked"), "{}", log());
    let others: Vec<u8> = (1..=3).filter(|number| *number != taken).collect();
    load.end_on(&cluster, &others);
    assert_eq!(labels(&client, "before"), 1);
}
