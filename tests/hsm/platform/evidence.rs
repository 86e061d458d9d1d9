//! What the verifier accepts and refuses from a TPM.

use std::fs;

use casemate_crypto::digest::sha256;
use casemate_evidence::tpm::{EndorsementKey, Point, TpmEvidence, qualifying_data, sized};
use casemate_evidence::{AcceptList, Challenge, ChallengeSecret, Evidence, Offer, Refusal};
use casemate_platform::{Platform, PlatformError};
use casemate_tests::Tpm;

use crate::platform::{booted, open, tool};

const SECRET: ChallengeSecret = ChallengeSecret::from_bytes([1; 32]);
const BINDING: [u8; 32] = [2; 32];

fn list_for(platform: &Platform) -> AcceptList {
    let text = format!("name = 'test'\nnumber = 1\n{}", platform.describe());
    AcceptList::from_toml(&text, &mut |name| Err(name.to_owned())).unwrap()
}

/// Runs the exchange, with each message in its encoded form.
fn answer(platform: &Platform) -> TpmEvidence {
    let offer = Offer::decode(&platform.offer().encode()).unwrap();
    let challenge = Challenge::decode(&Challenge::new(&SECRET, &offer).unwrap().encode()).unwrap();
    match Evidence::decode(&platform.attest(&challenge, &BINDING).unwrap().encode()).unwrap() {
        Evidence::Tpm(evidence) => *evidence,
        Evidence::Snp(_) => panic!("another kind"),
    }
}

fn refusal(list: &AcceptList, evidence: TpmEvidence) -> Option<Refusal> {
    list.verify(&Evidence::Tpm(Box::new(evidence)), &SECRET, &BINDING).err()
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn a_listed_host_is_accepted_once_for_its_binding() {
    let directory = tempfile::tempdir().unwrap();
    let tpm = booted(directory.path(), 1);
    let platform = open(&tpm);
    let list = list_for(&platform);
    // More often than the TPM has room for sessions.
    for _ in 0..5 {
        assert_eq!(refusal(&list, answer(&platform)), None);
    }
    let evidence = Evidence::Tpm(Box::new(answer(&platform)));
    assert_eq!(
        list.verify(&evidence, &SECRET, &BINDING).unwrap().measurement,
        platform.measurement()
    );
    assert_eq!(list.verify(&evidence, &SECRET, &[3; 32]), Err(Refusal::OtherBinding));

    let later = ChallengeSecret::from_bytes([3; 32]);
    assert_eq!(list.verify(&evidence, &later, &BINDING), Err(Refusal::Replayed));
    let nonce = Challenge::new(&later, platform.offer()).unwrap().nonce;
    let relabelled = Evidence::Tpm(Box::new(TpmEvidence { nonce, ..answer(&platform) }));
    assert_eq!(list.verify(&relabelled, &later, &BINDING), Err(Refusal::OtherBinding));
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn another_value_of_any_pcr_is_refused_by_name() {
    let directory = tempfile::tempdir().unwrap();
    let mut tpm = booted(directory.path(), 1);
    let list = list_for(&open(&tpm));
    let listed = answer(&open(&tpm));
    for index in casemate_evidence::tpm::PCRS {
        tpm = tpm.restart();
        tpm.boot(1);
        tpm.extend_pcr(index, [9; 32]);
        let evidence = answer(&open(&tpm));
        let message = refusal(&list, evidence.clone()).unwrap().to_string();
        let part = if [0, 2, 7].contains(&index) { "firmware" } else { "image" };
        let expected = format!("the {part} is not on the list: PCR {index} is ");
        assert!(message.starts_with(&expected) && message.matches("PCR").count() == 1, "{message}");
        assert!(message.contains(&format!("the closest entry is \"{part} ")), "{message}");
        let claimed = TpmEvidence { pcrs: listed.pcrs.clone(), ..evidence };
        assert_eq!(refusal(&list, claimed), Some(Refusal::BadSignature));
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn another_tpm_with_the_same_pcrs_is_refused_whichever_endorsement_key_it_claims() {
    let directory = tempfile::tempdir().unwrap();
    let tpms = ["listed", "loose"].map(|name| booted(&directory.path().join(name), 1));
    let [listed, loose] = tpms.each_ref().map(open);
    let list = list_for(&listed);
    assert_eq!(refusal(&list, answer(&loose)).unwrap().name(), "unlisted-host");

    let (genuine, mut mixed) = (answer(&listed), answer(&loose));
    mixed.keys.endorsement = genuine.keys.endorsement;
    let challenge = Challenge::new(&SECRET, &Offer::Tpm(mixed.keys.clone())).unwrap();
    for platform in [&listed, &loose] {
        assert!(matches!(platform.attest(&challenge, &BINDING), Err(PlatformError::OtherHost)));
    }
    for credential in [mixed.credential, genuine.credential] {
        let evidence = TpmEvidence { credential, ..mixed.clone() };
        assert_eq!(refusal(&list, evidence), Some(Refusal::ForeignAttestationKey));
    }
    assert_eq!(refusal(&list, answer(&listed)), None);
}

/// Answers a challenge with tpm2-tools alone, and an attestation key with these attributes.
fn answer_with_tools(tpm: &Tpm, attributes: &str, selection: &str) -> Option<TpmEvidence> {
    let file = |name: &str| tpm.socket().with_file_name(name);
    // The files start with the length of the public area.
    let area = |name| fs::read(file(name)).unwrap().split_off(2);
    tool(tpm, "tpm2_createek -G ecc -c ek.ctx -u ek.pub");
    let attributes =
        format!("fixedtpm|fixedparent|sensitivedataorigin|userwithauth|noda|{attributes}");
    tool(
        tpm,
        &format!(
            "tpm2_createprimary -C e -G ecc256:ecdsa-sha256:null -a {attributes} -c ak.ctx -o ak.pub"
        ),
    );
    let keys = casemate_evidence::tpm::HostKeys {
        endorsement: EndorsementKey::from_public_area(&area("ek.pub")).unwrap(),
        attestation: Point::from_public_area(&area("ak.pub")).unwrap(),
    };

    let Challenge { nonce, credential } =
        Challenge::new(&SECRET, &Offer::Tpm(keys.clone())).unwrap();
    let wrapped = credential.unwrap();
    let header = 0xbadc_c0de_0000_0001_u64.to_be_bytes().to_vec();
    let contents = [header, sized(&wrapped.id_object), sized(&wrapped.encrypted_seed)];
    fs::write(file("wrapped"), contents.concat()).unwrap();
    tool(tpm, "tpm2_startauthsession --policy-session -S session");
    tool(tpm, "tpm2_policysecret -S session -c e");
    let activate = "-c ak.ctx -C ek.ctx -i wrapped -o credential -P session:session";
    let activated = tpm.run("tpm2_activatecredential", &activate.split(' ').collect::<Vec<_>>());
    tool(tpm, "tpm2_flushcontext --saved-session");
    activated.status.success().then_some(())?;

    fs::write(file("data"), qualifying_data(&nonce, &BINDING)).unwrap();
    tool(
        tpm,
        &format!(
            "tpm2_quote -c ak.ctx -l sha256:{selection} -q data -m quoted -s signature -f plain"
        ),
    );
    tool(tpm, &format!("tpm2_pcrread sha256:{selection} -o pcrs"));
    let read = |name| fs::read(file(name)).unwrap();
    Some(TpmEvidence {
        keys,
        nonce,
        credential: read("credential").try_into().unwrap(),
        pcrs: casemate_evidence::tpm::Pcrs::new(read("pcrs").as_chunks().0.try_into().unwrap()),
        quoted: read("quoted"),
        signature: read("signature"),
    })
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn tpm2_tools_agree_on_the_endorsement_key_the_credential_and_the_quote() {
    const PCRS: &str = "0,2,4,7,9,11,12,13";
    let directory = tempfile::tempdir().unwrap();
    let tpm = booted(directory.path(), 1);
    let list = list_for(&open(&tpm));
    let host = open(&tpm).offer().host();
    tool(&tpm, "tpm2_flushcontext --transient-object");
    tool(&tpm, "tpm2_createek -G ecc -c ek.ctx -f der -u ek.der");
    assert_eq!(host, Some(sha256(&[&fs::read(directory.path().join("ek.der")).unwrap()])));
    assert_eq!(refusal(&list, answer_with_tools(&tpm, "restricted|sign", PCRS).unwrap()), None);

    // An unrestricted key in the listed TPM could sign a forged quote.
    assert_eq!(answer_with_tools(&tpm, "sign", PCRS), None);
    // PCR 16 is zero like PCR 13, but any code can reset it.
    let other = answer_with_tools(&tpm, "restricted|sign", "0,2,4,7,9,11,12,16").unwrap();
    assert_eq!(refusal(&list, other), Some(Refusal::Malformed("quote's PCR selection")));
}
