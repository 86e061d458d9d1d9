//! Admission by evidence, and the new member's check of the cluster.

use casemate_hsm::{Contact, Notice, Witness, limits};
use casemate_protocol::messages::HostEvidence;

use super::*;
use crate::one_hsm::expect_error;

/// Returns a request with fresh evidence, which `hsm` has not seen yet.
fn with_evidence(hsm: &Hsm, joiner: &Joiner, host: &Host) -> JoinRequest {
    let mut held = None;
    let ask = |request: &JoinRequest| {
        if request.host.as_ref().unwrap().evidence.is_empty() {
            return Ok(hsm.consider(request).answer);
        }
        held = Some(request.clone());
        Ok(JoinAnswer::default())
    };
    joiner
        .expected_cluster()
        .unwrap()
        .exchange(&joiner.request().unwrap(), host, ask)
        .unwrap();
    held.unwrap()
}

#[test]
fn a_listed_hsm_and_witness_join_unattended() {
    let mut fixture = Fixture::new();
    let spare = Arc::clone(&fixture.spare);
    let mut second = fixture.join(2, &spare);
    assert_eq!(second.state_hash(), fixture.hsm.state_hash());

    let witness = Witness::attested(key_sha256(&mut second)).unwrap();
    let witness = Witness::import(witness.export().expose()).unwrap();
    let request = witness.request(&second.hsm_numbered(3)).unwrap();
    let mut ask =
        |host: &Host| exchange(&mut second, (witness.expected_cluster(), &request), host).unwrap();
    assert_eq!(refusal(&ask(&Host::running(9))), Error::HostNotAccepted);
    ask(&spare);
    assert!(matches!(ask(&spare).joining, Some(Joining::Seat(_))));
    let shown = status(&mut second).hsms.into_iter().map(|hsm| (hsm.protection, hsm.measurement));
    let expected = [1, 2, 2].map(|image| ("measured-sev-snp".to_owned(), vec![image; 48]));
    assert_eq!(shown.collect::<Vec<_>>(), expected);
}

#[test]
fn no_signature_admits_a_member() {
    let Fixture { mut hsm, mut admin, provider, .. } = Fixture::new();
    let witness = Witness::new().unwrap().request(&hsm.hsm_numbered(3)).unwrap();
    for request in [hsm.new_joiner(2).request().unwrap(), witness] {
        assert_eq!(refusal(&hsm.consider(&request).answer), Error::AttestedCustody);
        let admission = provider.admission(&hsm, &request);
        expect_error(provider::write(&mut hsm, admission), Error::AttestedCustody);
        let admission = Ask::AddHsm(hsm.admission(&request, 60));
        expect_error(admin.ask(&mut hsm, admission), Error::AttestedCustody);
    }
    assert_eq!(hsm.reader.members().len(), 1);
}

#[test]
fn another_image_chip_or_a_debuggable_guest_is_refused_by_name() {
    let mut fixture = Fixture::new();
    let [mut changed, mut debuggable] = [(); 2].map(|()| Host(fixture.spare.0.clone()));
    changed.0.measurement = [9; 48];
    debuggable.0.debug = true;
    let other_chip = Host(SimulatedGuest::new([2; 48]));
    let mut causes = Vec::new();
    for host in [changed, debuggable, other_chip] {
        let joiner = fixture.joiner(2);
        let considered = fixture.hsm.consider(&with_evidence(&fixture.hsm, &joiner, &host));
        assert_eq!(refusal(&considered.answer), Error::HostNotAccepted);
        assert_eq!(considered.notice, Some(Notice::EvidenceRefused));
        assert!(considered.proposal.is_none() && !causes.contains(&considered.answer.cause));
        causes.push(considered.answer.cause);
    }
    assert!(causes[0].contains("090909") && causes[1].contains("debug"), "{causes:?}");
}

#[test]
fn evidence_serves_only_its_own_keys_challenge_and_cluster() {
    let mut fixture = Fixture::new();
    let (genuine, providers) = (fixture.joiner(2), fixture.joiner(3));
    let Fixture { mut hsm, spare, .. } = fixture;
    let request = with_evidence(&hsm, &genuine, &spare);

    // The provider relays its own challenge to a genuine host.
    let offer = Some(Box::new(HostEvidence { offer: Offer::Snp.encode(), evidence: Vec::new() }));
    let own = JoinRequest { host: offer, ..providers.request().unwrap() };
    let relay = |relayed: &JoinRequest| {
        Ok(hsm.consider(&JoinRequest { host: relayed.host.clone(), ..own.clone() }).answer)
    };
    let expected = genuine.expected_cluster().unwrap();
    let relayed = expected.exchange(&genuine.request().unwrap(), &*spare, relay).unwrap();
    assert_eq!(refusal(&relayed), Error::HostNotAccepted);

    // Keys that would obey another cluster key.
    let misled = Joiner::attested(hsm.hsm_numbered(4), [4; 32]).unwrap();
    let answer = hsm.consider(&with_evidence(&hsm, &misled, &spare)).answer;
    assert_eq!(refusal(&answer), Error::HostNotAccepted);

    assert!(hsm.consider(&request).proposal.is_some());
    hsm.now = hsm.now.after_ms(limits::NONCE_MS + 1);
    let late = hsm.consider(&request);
    assert!(matches!(late.answer.joining, Some(Joining::HostChallenge(_))));
    assert_eq!(refusal(&hsm.consider(&request).answer), Error::HostNotAccepted);
}

#[test]
fn a_new_hsm_takes_secrets_from_no_other_cluster() {
    let mut fixture = Fixture::new();
    let joiner = fixture.joiner(2);
    let joiner = Joiner::import(joiner.export().expose(), fixture.hsm.hsm_numbered(2)).unwrap();
    let (request, spare) = (joiner.request().unwrap(), Arc::clone(&fixture.spare));
    let mut providers = Hsm::active();
    let answer = exchange(&mut providers, (joiner.expected_cluster(), &request), &spare);
    assert_eq!(refusal(&answer.unwrap()), Error::NotAttested);

    providers.admit_and_start(&joiner);
    let forged = providers.consider(&request).answer;
    fixture.ask_to_join(&joiner, &spare);
    let genuine = fixture.ask_to_join(&joiner, &spare);
    let mut others = Fixture::new();
    let (other, others_spare) = (others.joiner(2), Arc::clone(&others.spare));
    others.ask_to_join(&other, &others_spare);
    let others = others.ask_to_join(&other, &others_spare);
    let takes = |request: &JoinRequest, answer: &JoinAnswer| {
        joiner
            .expected_cluster()
            .unwrap()
            .exchange(request, &*spare, |_| Ok(answer.clone()))
            .is_ok()
    };
    assert!(takes(&request, &genuine));
    assert!(!takes(&request, &forged));
    assert!(!takes(&request, &JoinAnswer { joining: forged.joining, ..genuine }));
    // Validly signed, by another cluster's key.
    assert!(!takes(&other.request().unwrap(), &others));
}

#[test]
fn a_member_without_a_majority_neither_admits_nor_refuses() {
    let mut fixture = Fixture::new();
    fixture.hsm.reader.ask_contact(|| Contact::Lost { ms: 1 });
    let joiner = fixture.joiner(2);
    for host in [Arc::clone(&fixture.spare), Host::running(9)] {
        assert!(matches!(fixture.ask_to_join(&joiner, &host).joining, Some(Joining::Pending(_))));
    }
    assert_eq!(fixture.hsm.reader.members().len(), 1);
}

#[test]
fn apply_judges_an_admission_by_the_list_of_that_moment() {
    let mut fixture = Fixture::new();
    let (early, late, spare) = (fixture.joiner(2), fixture.joiner(3), Arc::clone(&fixture.spare));
    fixture.ask_to_join(&early, &spare);
    let proposal = fixture.hsm.consider(&with_evidence(&fixture.hsm, &late, &spare)).proposal;
    expect_done(fixture.set_list(signed(&fixture.hsm, list(6, &[&fixture.first]))));
    let reply = fixture.hsm.commit_proposal(proposal.unwrap()).reply;
    expect_error(reply.answer.unwrap(), Error::HostNotAccepted);
    // It was admitted in time, but had not fetched the secrets.
    assert_eq!(refusal(&fixture.ask_to_join(&early, &spare)), Error::HostNotAccepted);
}
