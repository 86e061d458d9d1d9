//! Attested custody against a provider who controls the provider port, the network and the disks.

mod creation;
mod joining;
mod lists;
mod members;
mod restore;

use std::sync::Arc;

use casemate_crypto::digest;
use casemate_evidence::testing::{self, SimulatedGuest};
use casemate_evidence::{AcceptList, Challenge, Evidence, Offer, SignedList};
use casemate_hsm::{Attester, ExpectedCluster, FirstTerms, Joiner, Settings, SystemEntropy};
use casemate_protocol::messages::provider::{Change, Operation};
use casemate_protocol::messages::{
    Answer, Ask, Custody, Empty, Initialize, JoinAnswer, JoinRequest, Joining, Status,
};
use casemate_protocol::{Error, Role};
use rcgen::{Certificate, KeyPair, SigningKey as _};

use crate::one_hsm::{Connection, Hsm, describe, expect_done};
use crate::provider::{self, Ca};

struct Host(SimulatedGuest);

impl Host {
    fn running(image: u8) -> Arc<Self> {
        Arc::new(Self(SimulatedGuest::new([image; 48])))
    }
}

impl Attester for Host {
    fn offer(&self) -> &Offer {
        &Offer::Snp
    }

    fn measurement(&self) -> &[u8] {
        &self.0.measurement
    }

    fn attest(&self, challenge: &Challenge, binding: &[u8; 32]) -> Result<Evidence, String> {
        Ok(self.0.attest(challenge, binding))
    }
}

fn list(number: u64, hosts: &[&Host]) -> AcceptList {
    testing::list(number, &hosts.iter().map(|host| &host.0).collect::<Vec<_>>())
}

fn sign(list: AcceptList, ca: &Certificate, key: &KeyPair) -> Vec<u8> {
    let signature = key.sign(&list.encode()).unwrap();
    SignedList::new(list, signature, &[ca.der().to_vec()]).unwrap().encode()
}

fn signed(hsm: &Hsm, list: AcceptList) -> Vec<u8> {
    sign(list, &hsm.ca, &hsm.ca_key)
}

fn terms(list: AcceptList, ca: &Certificate, key: &KeyPair) -> Custody {
    let (trust_anchor, accept_list) = (ca.der().to_vec(), sign(list, ca, key));
    Custody { trust_anchor, accept_list, cluster_key_sha256: Vec::new() }
}

/// A new cluster, which no provider has bound yet.
fn created(host: &Arc<Host>, list: AcceptList) -> Hsm {
    let hsm = Hsm::created_by(|this, ca, key, now| {
        let terms = FirstTerms::new(&terms(list, ca, key), &Settings::default(), &**host, now);
        casemate_hsm::create_attested(&terms.unwrap(), this, &SystemEntropy, now).unwrap()
    });
    hsm.reader.use_attester(Arc::<Host>::clone(host));
    hsm
}

fn status(hsm: &mut Hsm) -> Status {
    match hsm.connect().ask(hsm, Ask::Status(Empty {})) {
        Answer::Status(status) => *status,
        answer => panic!("{}", describe(&answer)),
    }
}

fn key_sha256(hsm: &mut Hsm) -> [u8; 32] {
    status(hsm).cluster_key_sha256.try_into().unwrap()
}

fn refusal(answer: &JoinAnswer) -> Error {
    let Some(Joining::Refused(error)) = answer.joining else { panic!("not refused") };
    error.into()
}

/// One round of a new member with `hsm`, which commits what it proposes.
fn exchange(
    hsm: &mut Hsm,
    (expected, request): (Option<ExpectedCluster>, &JoinRequest),
    host: &Host,
) -> Result<JoinAnswer, String> {
    expected.unwrap().exchange(request, host, |request| {
        let considered = hsm.consider(request);
        if let Some(proposal) = considered.proposal {
            hsm.commit_proposal(proposal);
        }
        Ok(considered.answer)
    })
}

/// An active, hosted cluster whose first list has the images of `first` and `spare`.
struct Fixture {
    hsm: Hsm,
    admin: Connection,
    provider: Ca,
    first: Arc<Host>,
    spare: Arc<Host>,
}

impl Fixture {
    fn new() -> Self {
        let (first, spare, provider) = (Host::running(1), Host::running(2), Ca::new());
        let mut hsm = created(&first, list(5, &[&first, &spare]));
        expect_done(provider::write(&mut hsm, Change::Bind(provider.binding(false))));
        let request = Initialize { certificate: hsm.certificate(), trust_anchor: hsm.ca.pem() };
        expect_done(provider::ask(&mut hsm, Operation::Initialize(request)));
        hsm.activate();
        let admin = hsm.log_in("admin", Role::Admin);
        Self { hsm, admin, provider, first, spare }
    }

    fn joiner(&mut self, number: u8) -> Joiner {
        Joiner::attested(self.hsm.hsm_numbered(number), key_sha256(&mut self.hsm)).unwrap()
    }

    fn ask_to_join(&mut self, joiner: &Joiner, host: &Host) -> JoinAnswer {
        let applicant = (joiner.expected_cluster(), &joiner.request().unwrap());
        exchange(&mut self.hsm, applicant, host).unwrap()
    }

    /// Has an HSM join with no help from the admin or the provider.
    fn join(&mut self, number: u8, host: &Host) -> Hsm {
        let joiner = self.joiner(number);
        assert!(matches!(self.ask_to_join(&joiner, host).joining, Some(Joining::Pending(_))));
        let Some(Joining::Handover(handover)) = self.ask_to_join(&joiner, host).joining else {
            panic!("not admitted")
        };
        let (secrets, _) = joiner.take(&handover).unwrap();
        self.hsm.start_another(secrets, self.hsm.hsm_numbered(number), true)
    }

    fn set_list(&mut self, list: Vec<u8>) -> Answer {
        self.admin.ask(&mut self.hsm, Ask::SetAcceptList(list))
    }
}

/// An active cluster, and requests for two different lists with the next number.
pub(crate) fn with_newer_lists() -> (Hsm, [Ask; 2]) {
    let Fixture { hsm, first, spare, .. } = Fixture::new();
    let asks = [first, spare].map(|host| Ask::SetAcceptList(signed(&hsm, list(6, &[&host]))));
    (hsm, asks)
}

fn sha256(statement: &[u8]) -> [u8; 32] {
    digest::sha256(&[statement])
}
