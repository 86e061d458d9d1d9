//! What an active cluster under attested custody states and enforces.

use casemate_crypto::{Hash, verify_spki};
use casemate_evidence::ChallengeSecret;
use casemate_protocol::messages::{AttestKey, AttestMember, MemberView};
use casemate_protocol::{AttributeType, statements};
use prost::Message as _;

use super::*;
use crate::one_hsm::expect_error;
use crate::restriction::generate;

const SECRET: ChallengeSecret = ChallengeSecret::from_bytes([7; 32]);

fn challenge(nonce: &[u8]) -> Ask {
    let challenge = Challenge::new(&SECRET, &Offer::Snp).unwrap().encode();
    Ask::AttestMember(AttestMember { challenge, nonce: nonce.to_vec(), time_ms: 5 })
}

#[test]
fn each_hsm_binds_its_own_view_to_its_evidence_and_to_the_cluster_key() {
    let mut fixture = Fixture::new();
    fixture.hsm.create_user("auditor", Role::Auditor);
    fixture.hsm.create_user("kmsuser", Role::CryptoUser);
    let spare = Arc::clone(&fixture.spare);
    let second = fixture.join(2, &spare);
    second.reader.use_attester(Arc::<Host>::clone(&spare));
    let first = fixture.hsm.restart(true);
    first.reader.use_attester(Arc::<Host>::clone(&fixture.first));
    let list = list(5, &[&fixture.first, &spare]);
    for (place, mut hsm) in [first, second].into_iter().enumerate() {
        let answer = hsm.log_in("auditor", Role::Auditor).ask(&mut hsm, challenge(b"nonce"));
        let Answer::MemberEvidence(answer) = answer else { panic!("{}", describe(&answer)) };
        let (evidence, binding) =
            (answer.host.unwrap().evidence, statements::member_view(&answer.view));
        let verified =
            list.verify(&Evidence::decode(&evidence).unwrap(), &SECRET, &sha256(&binding));
        assert_eq!(verified.unwrap().measurement, [[1; 48], [2; 48]][place]);
        let key = casemate_x509::parse_all(&answer.certificates).unwrap()[0].spki().to_vec();
        let statement = statements::member_evidence(&answer.view, &evidence);
        verify_spki(&key, Hash::Sha256, &statement, &answer.signature).unwrap();

        let view = MemberView::decode(answer.view.as_slice()).unwrap();
        assert_eq!((view.members.len(), &view.members[place].hsm), (2, &view.hsm));
        assert_eq!((&*view.nonce, view.time_ms), (&b"nonce"[..], 5));
        assert_eq!(view.cluster_key_sha256, sha256(&key));
        assert_eq!(view.accept_list_sha256, list.digest());
        assert_eq!(view.restricted_users, ["kmsuser"]);
    }
}

#[test]
fn only_an_admin_or_auditor_of_an_attested_cluster_gets_evidence() {
    let Fixture { mut hsm, mut admin, .. } = Fixture::new();
    hsm.create_user("app", Role::CryptoUser);
    expect_error(hsm.connect().ask(&mut hsm, challenge(b"")), Error::LogInRequired);
    let mut app = hsm.log_in("app", Role::CryptoUser);
    expect_error(app.ask(&mut hsm, challenge(b"")), Error::RoleRefused);
    expect_error(admin.ask(&mut hsm, challenge(&[0; 65])), Error::DataLength);
    assert!(matches!(admin.ask(&mut hsm, challenge(&[0; 64])), Answer::MemberEvidence(_)));

    let mut ordinary = Hsm::active();
    ordinary.reader.use_attester(Host::running(1));
    let mut admin = ordinary.log_in("admin", Role::Admin);
    expect_error(admin.ask(&mut ordinary, challenge(b"")), Error::NotAttested);
}

#[test]
fn kmsuser_is_restricted_without_an_admins_request() {
    let Fixture { mut hsm, .. } = Fixture::new();
    let extractable = generate(&[(AttributeType::Extractable, true)]);
    let [kms, app] = ["KMSuser", "app"].map(|name| {
        hsm.create_user(name, Role::CryptoUser);
        hsm.log_in(name, Role::CryptoUser).ask(&mut hsm, extractable.clone())
    });
    expect_error(kms, Error::TemplateInconsistent(AttributeType::Extractable.number()));
    assert!(matches!(app, Answer::Made(_)));
}

/// The lines of a new key's attestation that describe the custody.
fn attested_custody(hsm: &mut Hsm) -> Vec<String> {
    hsm.create_user("signer", Role::CryptoUser);
    let mut user = hsm.log_in("signer", Role::CryptoUser);
    let Answer::Made(made) = user.ask(hsm, generate(&[])) else { panic!("no key") };
    let request = Ask::AttestKey(AttestKey { key: made.object, nonce: Vec::new() });
    let Answer::KeyAttestation(attestation) = user.ask(hsm, request) else {
        panic!("not attested")
    };
    let lines = attestation.statement.lines().skip_while(|line| !line.starts_with("custody"));
    lines.take_while(|line| !line.starts_with("key-reference")).map(str::to_owned).collect()
}

#[test]
fn a_key_attestation_states_the_custody() {
    assert_eq!(attested_custody(&mut Hsm::active()), ["custody: self-hosted"]);
    for (managed, line) in [(true, "custody: managed"), (false, "custody: customer")] {
        assert_eq!(attested_custody(&mut provider::hosted(Ca::new().binding(managed))), [line]);
    }
    let mut fixture = Fixture::new();
    let newer = list(6, &[&fixture.spare]);
    let digest = newer.digest().map(|byte| format!("{byte:02x}")).concat();
    let expected = [
        "custody: attested".to_owned(),
        format!("accept-list-name: {}", newer.name()),
        "accept-list-number: 6".to_owned(),
        format!("accept-list-sha256: {digest}"),
        "unlisted-members: 1".to_owned(),
    ];
    expect_done(fixture.set_list(signed(&fixture.hsm, newer)));
    assert_eq!(attested_custody(&mut fixture.hsm), expected);
}
