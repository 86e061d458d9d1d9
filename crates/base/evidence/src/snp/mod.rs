//! AMD SEV-SNP evidence: an attestation report, signed by a key that AMD certifies for one chip and firmware version.

mod certificate;
mod firmware;
pub(crate) mod report;

use casemate_crypto::digest;
use casemate_protocol::canonical::{CanonicalError, Reader, Writer};

pub(crate) use self::certificate::ChipCertificate;
pub use self::certificate::find_chip_certificate;
pub use self::firmware::Firmware;
pub use self::report::{REPORT_BYTES, Report};
use crate::refusal::Refusal;

const REPORT_DOMAIN: &str = "casemate/evidence-report/v1";

/// Returns the `REPORT_DATA` that answers a challenge: the nonce, then a digest.
#[must_use]
pub fn report_data(nonce: &[u8; 32], binding: &[u8; 32], sealing_tcb: u64) -> [u8; 64] {
    let bound = Writer::new(REPORT_DOMAIN).fixed(binding).u64(sealing_tcb).finish();
    let mut data = [0; 64];
    data[..32].copy_from_slice(nonce);
    data[32..].copy_from_slice(&digest::sha256(&[&bound]));
    data
}

/// An SEV-SNP guest's answer to a challenge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnpEvidence {
    /// The report.
    pub report: Report,
    /// The chip's certificate (VCEK), DER.
    pub certificate: Vec<u8>,
    /// The `TCB_VERSION` from which the guest derived its sealing key. Firmware of that version can derive it too.
    pub sealing_tcb: u64,
}

impl SnpEvidence {
    /// Checks every firmware version that could have seen, or can return to see, the guest's secrets.
    pub(crate) fn check_firmware(&self, minimum: Firmware) -> Result<(), Refusal> {
        let report = &self.report;
        for (which, tcb) in [
            ("reported", report.tcb(report::REPORTED_TCB)),
            ("current", report.tcb(report::CURRENT_TCB)),
            ("committed", report.committed_tcb()),
            ("launch", report.tcb(report::LAUNCH_TCB)),
            ("sealing", self.sealing_tcb),
        ] {
            let found = report.firmware(tcb)?;
            if !found.is_at_least(minimum) {
                return Err(Refusal::OldFirmware { which, found, minimum });
            }
        }
        Ok(())
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.fixed(&self.report.0).bytes(&self.certificate).u64(self.sealing_tcb);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let (report, certificate) = (Report(reader.fixed()?), reader.bytes()?.to_vec());
        Ok(Self { report, certificate, sealing_tcb: reader.u64()? })
    }
}
