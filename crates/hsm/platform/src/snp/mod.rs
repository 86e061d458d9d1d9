//! A guest under AMD SEV-SNP.

mod driver;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod simulated;

use std::fmt::Write as _;
use std::sync::Mutex;

use casemate_crypto::Secret;
use casemate_evidence::snp::{Report, SnpEvidence, report_data};
use casemate_evidence::{Challenge, Evidence, Offer};

pub(crate) use self::driver::Driver;
use crate::error::PlatformError;
use crate::{Attester, Platform};

/// The two requests that a guest makes of the secure processor.
pub(crate) trait SecureProcessor: Send + 'static {
    /// Returns a report with this `REPORT_DATA`, and the chip's certificate.
    fn request_report(&self, data: &[u8; 64]) -> Result<(Report, Vec<u8>), PlatformError>;

    /// Derives a key from the chip's secret, the guest's policy and measurement, and a `TCB_VERSION`.
    fn request_key(&self, tcb: u64) -> Result<Secret, PlatformError>;
}

struct Guest<P> {
    processor: P,
    sealing_tcb: u64,
}

pub(crate) fn open(processor: impl SecureProcessor) -> Result<Platform, PlatformError> {
    let (report, _certificate) = processor.request_report(&[0; 64])?;
    // Firmware refuses to derive a key for a version above its own, so older firmware cannot unseal.
    let sealing_tcb = report.committed_tcb();
    Ok(Platform {
        offer: Offer::Snp,
        measurement: report.measurement().to_vec(),
        tables: tables(&report),
        root_key: processor.request_key(sealing_tcb)?,
        attester: Mutex::new(Box::new(Guest { processor, sealing_tcb })),
    })
}

/// The launch measurement is left out, because for a guest that boots from a disk it identifies only the firmware.
fn tables(report: &Report) -> String {
    let chip = hex::encode(report.chip());
    let mut tables = format!(
        "# SEV-SNP is experimental, and protects only a guest under measured direct boot: see SECURITY.md.\n\
         [[processor]]\nname = \"processor\"\ncertificates = \"cert_chain.pem\"\nchips = [\"{chip}\"]\n"
    );
    if let Ok(firmware) = report.firmware(report.committed_tcb()) {
        let _infallible = writeln!(tables, "minimum_firmware = {firmware}");
    }
    tables
}

impl<P: SecureProcessor> Attester for Guest<P> {
    fn attest(
        &mut self,
        challenge: &Challenge,
        binding: &[u8; 32],
    ) -> Result<Evidence, PlatformError> {
        if challenge.credential.is_some() {
            return Err(PlatformError::OtherHost);
        }
        let sealing_tcb = self.sealing_tcb;
        let data = report_data(&challenge.nonce, binding, sealing_tcb);
        let (report, certificate) = self.processor.request_report(&data)?;
        Ok(Evidence::Snp(Box::new(SnpEvidence { report, certificate, sealing_tcb })))
    }
}

#[cfg(test)]
mod tests {
    use casemate_evidence::ChallengeSecret;
    use casemate_evidence::testing::{SimulatedGuest, list};

    use super::*;

    #[test]
    fn the_evidence_of_a_guest_verifies() {
        let guest = SimulatedGuest::new([1; 48]);
        let platform = open(guest.clone()).unwrap();
        let secret = ChallengeSecret::from_bytes([2; 32]);
        let challenge = Challenge::new(&secret, platform.offer()).unwrap();
        let evidence = platform.attest(&challenge, &[3; 32]).unwrap();
        let verified = list(1, &[&guest]).verify(&evidence, &secret, &[3; 32]).unwrap();
        assert_eq!(verified.measurement, platform.measurement());
    }

    #[test]
    fn the_launch_measurement_is_not_offered_as_an_image() {
        let tables = open(SimulatedGuest::new([1; 48])).unwrap().describe();
        assert!(tables.contains("[[processor]]") && !tables.contains("[[image]]"), "{tables}");
        assert!(!tables.contains(&"01".repeat(48)), "{tables}");
    }

    #[test]
    fn the_sealing_key_depends_on_the_committed_firmware_and_the_purpose() {
        let key = |guest: &SimulatedGuest, purpose| {
            open(guest.clone()).unwrap().sealing_key(purpose).expose().to_vec()
        };
        let guest = SimulatedGuest::new([1; 48]);
        let mut older = guest.clone();
        older.firmware.snp -= 1;
        assert_eq!(key(&guest, "a"), key(&guest, "a"));
        assert_ne!(key(&guest, "a"), key(&guest, "b"));
        assert_ne!(key(&guest, "a"), key(&older, "a"));
    }
}
