//! A chip's certificate (VCEK; AMD publication 57230), and the table in which a host passes it to its guests.

use casemate_crypto::{Hash, verify_spki};
use casemate_x509::{Algorithms, Certificate};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

use super::firmware::Firmware;
use super::report::{REPORTED_TCB, Report};
use crate::refusal::Refusal;

/// 1.3.6.1.4.1.3704.1, encoded.
const AMD_OID: [u8; 8] = [0x2b, 0x06, 0x01, 0x04, 0x01, 0x9c, 0x78, 0x01];
/// 63da758d-e664-4564-adc5-f4b93be8accd.
const VCEK_GUID: [u8; 16] = 0x63da_758d_e664_4564_adc5_f4b9_3be8_accd_u128.to_be_bytes();

/// Finds the VCEK in a host's certificate table (GHCB specification, "SNP Extended Guest Request").
#[must_use]
pub fn find_chip_certificate(table: &[u8]) -> Option<&[u8]> {
    let (entries, _) = table.as_chunks::<24>();
    let mut entries = entries.iter().take_while(|entry| **entry != [0; 24]);
    let entry = entries.find(|entry| entry.starts_with(&VCEK_GUID))?;
    let number = |offset: usize| {
        usize::try_from(u32::from_le_bytes(*entry.get(offset..)?.first_chunk()?)).ok()
    };
    table.get(number(16)?..)?.get(..number(20)?)
}

/// A parsed VCEK.
pub(crate) struct ChipCertificate<'a> {
    certificate: Certificate<'a>,
    firmware: Firmware,
    /// 64 bytes, or 8 from Turin on.
    chip: &'a [u8],
}

impl<'a> ChipCertificate<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Result<Self, Refusal> {
        Self::read(der).ok_or(Refusal::Malformed("chip's certificate (VCEK)"))
    }

    fn read(der: &'a [u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let extension = |arcs: &[u8]| {
            let mut all = parsed.extensions().iter();
            all.find(|it| it.oid.as_bytes().strip_prefix(&AMD_OID) == Some(arcs)).map(|it| it.value)
        };
        let version = |arc: u8| match extension(&[3, arc])? {
            [2, 1, value @ ..0x80] | [2, 2, 0, value] => Some(*value),
            _ => None,
        };
        let fmc = if extension(&[3, 9]).is_some() { version(9)? } else { 0 };
        let components = [version(1)?, version(2)?, version(3)?, version(8)?, fmc];
        let chip = extension(&[4]).filter(|chip| matches!(chip.len(), 8 | 64))?;
        let firmware = Firmware::from_components(components);
        Some(Self { certificate: Certificate::parse(der)?, firmware, chip })
    }

    /// Validity periods are not checked: the host controls the verifying HSM's clock.
    pub(crate) fn is_issued_by(&self, issuer: &[u8]) -> bool {
        let issuer = Certificate::parse(issuer);
        issuer.is_some_and(|issuer| self.certificate.is_signed_by(&issuer, Algorithms::All))
    }

    /// Checks that this key signed a report about its own chip and firmware version.
    ///
    /// Without the comparison, a key extracted from old firmware could sign a report that claims new firmware.
    pub(crate) fn check_signed(&self, report: &Report) -> Result<(), Refusal> {
        let (signed, signature) = report.signed().ok_or(Refusal::BadSignature)?;
        verify_spki(self.certificate.spki(), Hash::Sha384, signed, &signature)
            .or(Err(Refusal::BadSignature))?;
        let chip = report.chip();
        let padding = chip.strip_prefix(self.chip);
        let same_chip = padding.is_some_and(|padding| padding.iter().all(|byte| *byte == 0));
        let same_firmware = report.firmware(report.tcb(REPORTED_TCB))? == self.firmware;
        if same_chip && same_firmware { Ok(()) } else { Err(Refusal::OtherCertificate) }
    }
}
