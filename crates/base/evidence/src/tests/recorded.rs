//! The SEV-SNP verifier on reports that real processors signed (tests/data/NOTICE).

use crate::snp::{ChipCertificate, Report, SnpEvidence, report};
use crate::{AcceptList, ChallengeSecret, Evidence, Refusal};

macro_rules! data {
    ($name:literal) => {
        include_bytes!(concat!("../../tests/data/", $name))
    };
}

const GENOA_FIRMWARE: &str = "{ boot_loader = 10, tee = 0, snp = 23, microcode = 84 }";
const ANY_FIRMWARE: &str = "{ boot_loader = 0, tee = 0, snp = 0, microcode = 0 }";

fn evidence(report: &[u8], certificate: &[u8]) -> SnpEvidence {
    let report = Report(report.try_into().unwrap());
    SnpEvidence { sealing_tcb: report.committed_tcb(), report, certificate: certificate.to_vec() }
}

fn genoa() -> SnpEvidence {
    evidence(data!("genoa-report.bin"), data!("genoa-vcek.der"))
}

fn list(chain: &[u8], minimum: &str, measurement: [u8; 48]) -> AcceptList {
    let text = format!(
        "name = 'recorded'\nnumber = 1\n[[image]]\nname = 'guest'\nsnp = '{}'\n\
         [[processor]]\nname = 'EPYC'\ncertificates = 'chain.pem'\nminimum_firmware = {minimum}",
        hex::encode(measurement)
    );
    AcceptList::from_toml(&text, &mut |_| Ok(String::from_utf8(chain.to_vec()).unwrap())).unwrap()
}

/// A recorded report cannot contain our nonce. Freshness is the last check, so `Replayed` means that all others passed.
fn refusal(list: &AcceptList, evidence: SnpEvidence) -> Refusal {
    let secret = ChallengeSecret::from_bytes([1; 32]);
    list.verify(&Evidence::Snp(Box::new(evidence)), &secret, &[2; 32]).unwrap_err()
}

#[test]
fn a_genoa_report_passes_every_check_but_freshness() {
    let (chain, measurement) = (data!("genoa-chain.pem"), genoa().report.measurement());
    assert!(hex::encode(measurement).starts_with("f57dc09a507c6ecd"));
    assert_eq!(refusal(&list(chain, GENOA_FIRMWARE, measurement), genoa()), Refusal::Replayed);
    assert_eq!(refusal(&list(chain, GENOA_FIRMWARE, [1; 48]), genoa()).name(), "unlisted-image");
    let milan = list(data!("milan-chain.pem"), GENOA_FIRMWARE, measurement);
    assert_eq!(refusal(&milan, genoa()), Refusal::UntrustedChip);
    let newer = GENOA_FIRMWARE.replace("23", "24");
    assert_eq!(
        refusal(&list(chain, &newer, measurement), genoa()).to_string(),
        format!(
            "the reported firmware is too old: it is {GENOA_FIRMWARE}, and the list requires {newer}"
        )
    );
}

#[test]
fn a_changed_genoa_report_or_certificate_is_refused() {
    let list = list(data!("genoa-chain.pem"), GENOA_FIRMWARE, genoa().report.measurement());
    let last_signed = report::SIGNATURE_R - 1;
    let beyond_48_bytes = report::SIGNATURE_R + 48;
    for offset in [report::POLICY, report::REPORT_DATA, last_signed, beyond_48_bytes] {
        let mut changed = genoa();
        changed.report.0[offset] ^= 1;
        assert_eq!(refusal(&list, changed), Refusal::BadSignature, "{offset:#x}");
    }
    let mut changed = genoa();
    let chip = changed.report.chip();
    let offset = changed.certificate.windows(64).position(|window| window == chip).unwrap();
    changed.certificate[offset] ^= 1;
    assert_eq!(refusal(&list, changed), Refusal::UntrustedChip);
}

#[test]
fn a_milan_report_verifies_but_its_firmware_is_too_old() {
    let milan = evidence(data!("milan-report.bin"), data!("milan-vcek.der"));
    let (chain, measurement) = (data!("milan-chain.pem"), milan.report.measurement());
    let old = refusal(&list(chain, GENOA_FIRMWARE, measurement), milan.clone());
    assert_eq!(old.name(), "old-firmware");
    assert_eq!(refusal(&list(chain, ANY_FIRMWARE, measurement), milan), Refusal::NoAliasCheck);
}

#[test]
fn a_turin_certificate_chains_to_its_root() {
    let list = list(data!("turin-chain.pem"), ANY_FIRMWARE, [1; 48]);
    let certificate = ChipCertificate::parse(data!("turin-vcek.der")).unwrap();
    assert!(certificate.is_issued_by(&list.processors[0].issuer));
}
