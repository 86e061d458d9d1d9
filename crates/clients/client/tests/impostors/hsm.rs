//! A fake HSM with valid certificates, whose replies a test controls.

use std::error::Error;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use casemate_client::{Client, Config, Trust};
use casemate_protocol::frame::{self, Frame};
use casemate_protocol::identity::ClusterId;
use casemate_protocol::messages::{
    Answer, Ask, Empty, Lifecycle, LoggedIn, Member, Members, PROTOCOL_MAX, Reply, Request,
    ServerHello,
};
use casemate_protocol::{Error as Refusal, Role};
use prost::Message as _;
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

const CLUSTER: ClusterId = ClusterId::from_bytes([7; 10]);

/// A customer's CA, and the key of a cluster that it certified.
pub(crate) struct Authority {
    ca: CertificateDer<'static>,
    certificate: CertificateDer<'static>,
    key: KeyPair,
}

/// How a fake HSM answers.
#[derive(Clone, Copy)]
pub(crate) enum Manner {
    Honest,
    /// Like `Honest`, but it rejects every ticket.
    TakesNoTicket(Refusal),
    /// It rejects tickets and ignores all other requests.
    OnlyRefusesTickets(Refusal),
    /// It answers every request with these bytes.
    Says(&'static [u8]),
    Silent,
    /// It never finishes a request, and answers health checks only after this many.
    WorksLong(usize),
    /// It closes every connection.
    Away,
}

/// A fake HSM's behavior and request counts.
struct Said {
    manner: Mutex<Manner>,
    members: Mutex<Vec<Member>>,
    /// The connections so far.
    sockets: Mutex<Vec<TcpStream>>,
    met: AtomicUsize,
    /// Requests on this many of the first connections are dropped.
    lost: AtomicUsize,
    asked: AtomicUsize,
    looked: AtomicUsize,
    refused: AtomicUsize,
}

/// A fake HSM that listens until the test ends.
pub(crate) struct Hsm {
    pub(crate) member: Member,
    said: Arc<Said>,
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// The member list of these HSMs.
pub(crate) fn members<const N: usize>(hsms: [&Hsm; N]) -> Vec<Member> {
    hsms.map(|hsm| hsm.member.clone()).to_vec()
}

impl Authority {
    pub(crate) fn new() -> Self {
        let (ca, key) = (
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        );
        let by = params("customer");
        let certificate = params(&CLUSTER.to_string());
        let certificate = certificate.signed_by(&key, &Issuer::from_params(&by, &ca)).unwrap();
        let ca = by.self_signed(&ca).unwrap().der().clone();
        Self { ca, certificate: certificate.der().clone(), key }
    }

    pub(crate) fn config(&self, addresses: &[&str]) -> Config {
        Config {
            addresses: addresses.iter().map(|address| (*address).to_owned()).collect(),
            every_hsm: true,
            // This makes the client start at the first address.
            trust: Some(Trust {
                cluster: Trust::ANY_CLUSTER,
                ca: self.ca.to_vec(),
                key_sha256: None,
            }),
            deadline: Duration::from_secs(60),
            ..Config::uninitialized("")
        }
    }

    pub(crate) fn pinned_client(&self, addresses: &[&str]) -> Client {
        let config = self.config(addresses);
        let trust = config.trust.clone().map(|trust| Trust { cluster: CLUSTER, ..trust });
        Client::new(Config { trust, ..config })
    }

    pub(crate) fn client(&self, addresses: &[&str]) -> Client {
        Client::new(self.config(addresses))
    }

    /// Starts an HSM that lists only itself as a member.
    pub(crate) fn hsm(&self, number: u8, manner: Manner) -> Hsm {
        let own = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let by = params(&CLUSTER.to_string());
        let leaf = params("hsm").signed_by(&own, &Issuer::from_params(&by, &self.key)).unwrap();
        let key = PrivateKeyDer::try_from(own.serialize_der()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![leaf.der().clone(), self.certificate.clone()], key);
        let tls = Arc::new(tls.unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let member = Member { hsm: vec![number; 10], address };
        let said = Arc::new(Said {
            manner: Mutex::new(manner),
            members: Mutex::new(vec![member.clone()]),
            sockets: Mutex::default(),
            met: AtomicUsize::new(0),
            lost: AtomicUsize::new(0),
            asked: AtomicUsize::new(0),
            looked: AtomicUsize::new(0),
            refused: AtomicUsize::new(0),
        });
        let id = member.hsm.clone();
        let says = Arc::clone(&said);
        std::thread::spawn(move || {
            for socket in listener.incoming().map_while(Result::ok) {
                let number = says.met.fetch_add(1, Ordering::SeqCst);
                let (tls, id, says) = (Arc::clone(&tls), id.clone(), Arc::clone(&says));
                // A client that rejects the HSM or disconnects ends only this connection.
                std::thread::spawn(move || serve(number, socket, tls, id, &says).is_ok());
            }
        });
        Hsm { member, said }
    }
}

impl Hsm {
    /// Sets the members that it lists.
    pub(crate) fn tells(&self, members: &[Member]) {
        *self.said.members.lock().unwrap() = members.to_vec();
    }

    /// Changes its behavior.
    pub(crate) fn behaves(&self, manner: Manner) {
        *self.said.manner.lock().unwrap() = manner;
    }

    /// Closes its connections, and stays down until its behavior is changed.
    pub(crate) fn goes_away(&self) {
        self.behaves(Manner::Away);
        for socket in self.said.sockets.lock().unwrap().drain(..) {
            // The client may have closed it.
            drop(socket.shutdown(Shutdown::Both));
        }
    }

    /// Drops all further requests on the open connections, like a firewall that lost their state.
    pub(crate) fn loses_its_connections(&self) {
        self.said.lost.store(self.met(), Ordering::SeqCst);
    }

    /// The number of accepted connections.
    pub(crate) fn met(&self) -> usize {
        self.said.met.load(Ordering::SeqCst)
    }

    /// The number of calls received.
    pub(crate) fn asked(&self) -> usize {
        self.said.asked.load(Ordering::SeqCst)
    }

    /// The number of rejected tickets.
    pub(crate) fn refused(&self) -> usize {
        self.said.refused.load(Ordering::SeqCst)
    }

    /// The number of health checks answered.
    pub(crate) fn looked(&self) -> usize {
        self.said.looked.load(Ordering::SeqCst)
    }
}

impl Said {
    fn reply(&self, ask: &Ask) -> Option<Vec<u8>> {
        let looks = matches!(ask, Ask::Members(_));
        let count = if looks { &self.looked } else { &self.asked };
        count.fetch_add(1, Ordering::SeqCst);
        let manner = *self.manner.lock().unwrap();
        let answer = match (manner, ask) {
            (Manner::Says(bytes), _) => return Some(bytes.to_vec()),
            (Manner::TakesNoTicket(why) | Manner::OnlyRefusesTickets(why), Ask::UseTicket(_)) => {
                self.refused.fetch_add(1, Ordering::SeqCst);
                Answer::Error(why.into())
            }
            (Manner::Silent | Manner::Away | Manner::OnlyRefusesTickets(_), _) => return None,
            (Manner::WorksLong(deaf), Ask::Members(_))
                if self.looked.load(Ordering::SeqCst) <= deaf =>
            {
                return None;
            }
            (Manner::WorksLong(_), _) if !looks => return None,
            (_, Ask::Members(_)) => {
                let hsms = self.members.lock().unwrap().clone();
                Answer::Members(Members { index: u64::MAX, hsms, refuses: None, leads: false })
            }
            (_, Ask::LogIn(_) | Ask::ContinueLogIn(_) | Ask::UseTicket(_)) => {
                Answer::LoggedIn(LoggedIn {
                    ticket: vec![1],
                    secret: vec![2; 32],
                    log_in: vec![3; 16],
                    user: "user".to_owned(),
                    role: Role::CryptoUser.number(),
                    // So the client renews it after one second.
                    seconds: 2,
                    may_suspend: false,
                })
            }
            _ => Answer::Done(Empty {}),
        };
        Some(Reply { answer: Some(answer), ..Reply::default() }.encode_to_vec())
    }
}

fn serve(
    number: usize,
    socket: TcpStream,
    tls: Arc<ServerConfig>,
    hsm: Vec<u8>,
    said: &Said,
) -> Result<(), Box<dyn Error>> {
    let hello = ServerHello {
        protocol: PROTOCOL_MAX,
        cluster: CLUSTER.as_bytes().to_vec(),
        incarnation: vec![1; 16],
        hsm,
        lifecycle: Lifecycle::Active as u32,
        connections: 1,
        ..ServerHello::default()
    };
    let mut sockets = said.sockets.lock().unwrap();
    if matches!(*said.manner.lock().unwrap(), Manner::Away) {
        return Ok(());
    }
    sockets.push(socket.try_clone()?);
    drop(sockets);
    let mut stream = StreamOwned::new(ServerConnection::new(tls)?, socket);
    let (mut input, mut room) = (Vec::new(), [0; 4096]);
    loop {
        while let Some(Frame { header, payload, taken }) = frame::read(&input)? {
            let reply = match header.sequence {
                0 => Some(hello.encode_to_vec()),
                _ if number < said.lost.load(Ordering::SeqCst) => None,
                _ => Request::decode(payload)?.ask.and_then(|ask| said.reply(&ask)),
            };
            input.drain(..taken);
            let mut frames = Vec::new();
            if let Some(reply) = reply {
                frame::write(&mut frames, header.sequence, &reply)?;
            }
            stream.write_all(&frames)?;
            stream.flush()?;
        }
        match stream.read(&mut room)? {
            0 => return Ok(()),
            length => input.extend_from_slice(&room[..length]),
        }
    }
}
