//! The two verifiers: compares evidence with a list.

use casemate_crypto::constant_time_eq;

use crate::challenge::ChallengeSecret;
use crate::evidence::{Evidence, Kind};
use crate::list::{AcceptList, Processor};
use crate::refusal::Refusal;
use crate::snp::{self, ChipCertificate, SnpEvidence};
use crate::tpm::{self, FIRMWARE_PCRS, IMAGE_PCRS, TpmEvidence};

/// What accepted evidence has shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The hardware that vouches for it.
    pub kind: Kind,
    /// The image's name in the list.
    pub image: String,
    /// The name of the host or, for SEV-SNP, of the processor in the list.
    pub host: String,
    /// PCR 11, or the launch measurement.
    pub measurement: Vec<u8>,
}

impl AcceptList {
    /// Checks that a listed image on a listed host answered the challenge of `secret`, and vouched for `binding`.
    ///
    /// # Errors
    /// The first [`Refusal`] that applies.
    pub fn verify(
        &self,
        evidence: &Evidence,
        secret: &ChallengeSecret,
        binding: &[u8; 32],
    ) -> Result<Verified, Refusal> {
        let (image, host) = match evidence {
            Evidence::Tpm(evidence) => self.verify_tpm(evidence, secret, binding)?,
            Evidence::Snp(evidence) => self.verify_snp(evidence, secret, binding)?,
        };
        let (image, host) = (image.to_owned(), host.to_owned());
        Ok(Verified { kind: evidence.kind(), image, host, measurement: evidence.measurement() })
    }

    fn verify_tpm(
        &self,
        evidence: &TpmEvidence,
        secret: &ChallengeSecret,
        binding: &[u8; 32],
    ) -> Result<(&str, &str), Refusal> {
        let quote = evidence.authentic_quote()?;
        if evidence.nonce != secret.nonce() {
            return Err(Refusal::Replayed);
        }
        if quote.bound_to != tpm::qualifying_data(&evidence.nonce, binding) {
            return Err(Refusal::OtherBinding);
        }
        let fingerprint = evidence.keys.endorsement.fingerprint();
        let Some(host) = self.hosts.iter().find(|host| host.endorsement_key == fingerprint) else {
            let id = hex::encode(fingerprint);
            return Err(Refusal::UnlistedHost { what: "endorsement key", id });
        };
        if !constant_time_eq(&evidence.credential, &tpm::credential(secret, &evidence.keys)) {
            return Err(Refusal::ForeignAttestationKey);
        }
        let firmware = self.firmware.iter().map(|entry| (entry.name.as_str(), &entry.pcrs));
        find_pcrs(FIRMWARE_PCRS, &evidence.pcrs.firmware, firmware)
            .map_err(|measured| Refusal::UnlistedFirmware { measured })?;
        let images = (self.images.iter())
            .flat_map(|image| image.pcrs.iter().map(|pcrs| (image.name.as_str(), pcrs)));
        let image = find_pcrs(IMAGE_PCRS, &evidence.pcrs.image, images)
            .map_err(|measured| Refusal::UnlistedImage { measured })?;
        Ok((image, &host.name))
    }

    fn verify_snp(
        &self,
        evidence: &SnpEvidence,
        secret: &ChallengeSecret,
        binding: &[u8; 32],
    ) -> Result<(&str, &str), Refusal> {
        let report = &evidence.report;
        let certificate = ChipCertificate::parse(&evidence.certificate)?;
        report.check_signer()?;
        let issued = |entry: &&Processor| certificate.is_issued_by(&entry.issuer);
        let processor = self.processors.iter().find(issued).ok_or(Refusal::UntrustedChip)?;
        certificate.check_signed(report)?;
        report.check_guest()?;
        evidence.check_firmware(processor.minimum_firmware)?;
        report.check_aliases()?;
        if !processor.chips.is_empty() && !processor.chips.contains(&report.chip()) {
            return Err(Refusal::UnlistedHost { what: "chip id", id: hex::encode(report.chip()) });
        }
        let measurement = report.measurement();
        let Some(image) = self.images.iter().find(|image| image.snp.contains(&measurement)) else {
            let measured = format!("its launch measurement is {}", hex::encode(measurement));
            return Err(Refusal::UnlistedImage { measured });
        };
        let nonce = secret.nonce();
        if !report.data().starts_with(&nonce) {
            return Err(Refusal::Replayed);
        }
        if report.data() != snp::report_data(&nonce, binding, evidence.sealing_tcb) {
            return Err(Refusal::OtherBinding);
        }
        Ok((&image.name, &processor.name))
    }
}

/// Returns the name of the entry with the measured values, or else describes those that differ from the closest entry.
fn find_pcrs<'a, const N: usize>(
    indexes: [u8; N],
    measured: &[[u8; 32]; N],
    entries: impl Iterator<Item = (&'a str, &'a [[u8; 32]; N])>,
) -> Result<&'a str, String> {
    let differences = |listed: &[[u8; 32]; N]| -> Vec<String> {
        let pcrs = indexes.iter().zip(measured).zip(listed);
        let different = pcrs.filter(|((_, value), listed)| value != listed);
        let describe = |((index, value), listed): ((&u8, &[u8; 32]), &[u8; 32])| {
            let (value, listed) = (hex::encode(value), hex::encode(&listed[..4]));
            format!("PCR {index} is {value} instead of {listed}… ({})", tpm::measures(*index))
        };
        different.map(describe).collect()
    };
    let count =
        |listed: &[[u8; 32]; N]| listed.iter().zip(measured).filter(|(a, b)| a != b).count();
    match entries.min_by_key(|(_, listed)| count(listed)) {
        Some((name, listed)) if listed == measured => Ok(name),
        Some((name, listed)) => {
            Err(format!("{}; the closest entry is {name:?}", differences(listed).join(", ")))
        }
        None => Err("it has no entry for a host with a TPM".to_owned()),
    }
}
