//! What a host, a verifier or a customer's file can say to the verifier of TPM and SEV-SNP evidence.

use std::sync::LazyLock;

use casemate_evidence::boot::{EventLog, ImageFile, Reference};
use casemate_evidence::snp::find_chip_certificate;
use casemate_evidence::tpm::{EndorsementKey, Point, Quote};
use casemate_evidence::{
    AcceptList, Challenge, ChallengeSecret, Evidence, Offer, Refusal, SignedList,
};

/// Those for which swtpm produced `corpus/evidence/tpm`.
const SECRET: ChallengeSecret = ChallengeSecret::from_bytes([1; 32]);
const BINDING: [u8; 32] = [2; 32];

const TPM: &[u8] = include_bytes!("../../corpus/evidence/tpm");
const GENOA: &[u8] = include_bytes!("../../corpus/evidence/genoa");
/// The signed part of a report.
const SIGNED_BYTES: usize = 0x2a0;

static LIST: LazyLock<AcceptList> =
    LazyLock::new(|| read_list(include_str!("../../corpus/accept_list/text"), "").unwrap());

/// Reads a list. The file `genoa.pem` holds AMD's certificates, and any other holds `other`.
fn read_list(text: &str, other: &str) -> Option<AcceptList> {
    let chain = include_str!("../../../crates/base/evidence/tests/data/genoa-chain.pem");
    let mut read = |name: &str| Ok(if name == "genoa.pem" { chain } else { other }.to_owned());
    AcceptList::from_toml(text, &mut read).ok()
}

/// Each message has one encoding, and only what the recorded hosts signed passes for theirs.
pub fn evidence(input: &[u8]) {
    // Parsers that the messages reach only behind a signature, or not at all.
    let _parsed =
        (Quote::read(input), Point::from_public_area(input), find_chip_certificate(input));
    let _keys = (EndorsementKey::from_public_area(input), LIST.choose_offer(input));
    if let Ok(challenge) = Challenge::decode(input) {
        assert_eq!(challenge.encode(), input);
    }
    if let Ok(offer) = Offer::decode(input) {
        assert_eq!(offer.encode(), input);
        if let Ok(challenge) = Challenge::new(&SECRET, &offer) {
            assert_eq!(Challenge::decode(&challenge.encode()), Ok(challenge));
        }
    }
    let Ok(evidence) = Evidence::decode(input) else { return };
    assert_eq!(evidence.encode(), input);
    let verdict = LIST.verify(&evidence, &SECRET, &BINDING);
    match (evidence, Evidence::decode(TPM).unwrap(), Evidence::decode(GENOA).unwrap()) {
        (Evidence::Tpm(mut found), Evidence::Tpm(recorded), _) if verdict.is_ok() => {
            // An ECDSA signature has a second valid form.
            found.signature.clone_from(&recorded.signature);
            assert_eq!(found, recorded);
        }
        // A recorded report cannot be fresh, which is the last check.
        (Evidence::Snp(found), _, Evidence::Snp(recorded)) if verdict == Err(Refusal::Replayed) => {
            assert_eq!(found.report.0[..SIGNED_BYTES], recorded.report.0[..SIGNED_BYTES]);
        }
        _ => assert!(verdict.is_err() && input != TPM && input != GENOA, "{verdict:?}"),
    }
}

/// A list keeps its meaning when encoded, has one encoding, and verifies only as it was signed.
pub fn accept_list(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (text, other) = text.split_once('\0').unwrap_or((&text, ""));
    if let Some(list) = read_list(text, other) {
        assert!(!list.to_string().contains(|c: char| c.is_control() && c != '\n'));
        assert_eq!(AcceptList::decode(&list.encode()), Ok(list));
    }
    if let Ok(list) = AcceptList::decode(input) {
        assert_eq!(list.encode(), input);
    }
    if let Ok(signed) = SignedList::decode(input) {
        assert_eq!(signed.encode(), input);
        let recorded = include_bytes!("../../corpus/accept_list/signed");
        match signed.verify(include_bytes!("../../corpus/accept_list/anchor"), 1_800_000_000) {
            Ok(list) => assert_eq!(list, SignedList::decode(recorded).unwrap().unverified()),
            Err(error) => assert_ne!(input, recorded, "{error}"),
        }
    }
}

/// Whatever a log or an image says, it stays text, and its tables are ones that a list accepts.
pub fn boot_log(input: &[u8]) {
    let read = |log| EventLog::read(log).and_then(Reference::new);
    let (reference, image) = match (read(input), ImageFile::parse(input)) {
        (Ok(reference), _) => {
            (reference, ImageFile::parse(include_bytes!("../../corpus/boot_log/image")).unwrap())
        }
        (_, Ok(image)) => (read(include_bytes!("../../corpus/boot_log/appliance")).unwrap(), image),
        (Err(_), Err(_)) => return,
    };
    let events = reference.events().map(|(event, _)| event.type_name() + &event.description());
    for line in events.chain(reference.warnings(&[])) {
        assert!(line.bytes().all(|byte| matches!(byte, b' '..=b'~')), "{line:?}");
    }
    let host = format!("[[host]]\nname = 'a'\nendorsement_key = '{}'\n", "07".repeat(32));
    let tables = reference.tables(None, &[]) + &reference.tables(None, &[image]);
    assert!(
        read_list(&format!("name = 'a'\nnumber = 1\n{host}{tables}"), "").is_some(),
        "{tables}"
    );
}
