//! `ATTESTATION_REPORT` of the SEV-SNP Firmware ABI (AMD publication 56860). Numbers are little-endian.

use casemate_crypto::ec;

use super::firmware::Firmware;
use crate::refusal::Refusal;

/// Bytes of a report.
pub const REPORT_BYTES: usize = 0x4a0;

pub(crate) const VERSION: usize = 0x00;
pub(crate) const POLICY: usize = 0x08;
pub(crate) const VMPL: usize = 0x30;
pub(crate) const SIGNATURE_ALGORITHM: usize = 0x34;
pub(crate) const CURRENT_TCB: usize = 0x38;
pub(crate) const PLATFORM_INFO: usize = 0x40;
pub(crate) const KEY_INFO: usize = 0x48;
pub(crate) const REPORT_DATA: usize = 0x50;
pub(crate) const MEASUREMENT: usize = 0x90;
pub(crate) const REPORTED_TCB: usize = 0x180;
pub(crate) const CPU_FAMILY: usize = 0x188;
pub(crate) const CHIP_ID: usize = 0x1a0;
pub(crate) const COMMITTED_TCB: usize = 0x1e0;
pub(crate) const LAUNCH_TCB: usize = 0x1f0;
pub(crate) const SIGNATURE_R: usize = 0x2a0;
pub(crate) const SIGNATURE_S: usize = 0x2e8;

pub(crate) const POLICY_MIGRATION_AGENT: u64 = 1 << 18;
pub(crate) const POLICY_DEBUG: u64 = 1 << 19;
pub(crate) const ALIAS_CHECK_COMPLETE: u64 = 1 << 5;
/// `MASK_CHIP_KEY` and `SIGNING_KEY`, which are zero if the VCEK signed.
const OTHER_SIGNER: u32 = 0b1_1110;
pub(crate) const ECDSA_P384_SHA384: u32 = 1;
/// Milan and Genoa.
pub(crate) const FAMILY_19H: u8 = 0x19;
/// Turin.
const FAMILY_1AH: u8 = 0x1a;

/// A report, whose signature may or may not be valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report(pub [u8; REPORT_BYTES]);

impl Report {
    fn field<const N: usize>(&self, offset: usize) -> [u8; N] {
        std::array::from_fn(|index| self.0[offset + index])
    }

    fn u32(&self, offset: usize) -> u32 {
        u32::from_le_bytes(self.field(offset))
    }

    pub(crate) fn tcb(&self, offset: usize) -> u64 {
        u64::from_le_bytes(self.field(offset))
    }

    /// Returns the digest of the guest's initial memory and registers.
    #[must_use]
    pub fn measurement(&self) -> [u8; 48] {
        self.field(MEASUREMENT)
    }

    /// Returns the chip's identifier.
    #[must_use]
    pub fn chip(&self) -> [u8; 64] {
        self.field(CHIP_ID)
    }

    /// Returns the `TCB_VERSION` below which the host cannot roll its firmware back.
    #[must_use]
    pub fn committed_tcb(&self) -> u64 {
        self.tcb(COMMITTED_TCB)
    }

    pub(crate) fn data(&self) -> [u8; 64] {
        self.field(REPORT_DATA)
    }

    /// Splits a `TCB_VERSION`, whose layout depends on the processor family.
    ///
    /// # Errors
    /// [`Refusal::Unsupported`].
    pub fn firmware(&self, tcb: u64) -> Result<Firmware, Refusal> {
        // Version 2 does not name the family, and is refused for want of the alias check.
        let family = if self.u32(VERSION) == 2 { FAMILY_19H } else { self.0[CPU_FAMILY] };
        match (family, tcb.to_le_bytes()) {
            (FAMILY_19H, [boot_loader, tee, .., snp, microcode]) => {
                Ok(Firmware { boot_loader, tee, snp, microcode, fmc: 0 })
            }
            (FAMILY_1AH, [fmc, boot_loader, tee, snp, .., microcode]) => {
                Ok(Firmware { boot_loader, tee, snp, microcode, fmc })
            }
            _ => Err(Refusal::Unsupported { what: "processor family", value: family.into() }),
        }
    }

    /// Checks that the layout is known, and that the report claims a signature by the chip's own key.
    pub(crate) fn check_signer(&self) -> Result<(), Refusal> {
        let (version, algorithm) = (self.u32(VERSION), self.u32(SIGNATURE_ALGORITHM));
        if !(2..=5).contains(&version) {
            return Err(Refusal::Unsupported { what: "version", value: version });
        }
        if self.u32(KEY_INFO) & OTHER_SIGNER != 0 {
            return Err(Refusal::NotChipKey);
        }
        if algorithm != ECDSA_P384_SHA384 {
            return Err(Refusal::Unsupported { what: "signature algorithm", value: algorithm });
        }
        Ok(())
    }

    /// Returns the signed part, and the signature as DER.
    pub(crate) fn signed(&self) -> Option<(&[u8], Vec<u8>)> {
        let [r, s] = [SIGNATURE_R, SIGNATURE_S].map(|offset| {
            let mut number: [u8; SIGNATURE_S - SIGNATURE_R] = self.field(offset);
            number.reverse();
            number
        });
        Some((&self.0[..SIGNATURE_R], ec::der_signature(&r, &s)?))
    }

    /// Checks that nothing outside the guest, and nothing more privileged inside it, can read its memory.
    pub(crate) fn check_guest(&self) -> Result<(), Refusal> {
        let policy = u64::from_le_bytes(self.field(POLICY));
        match self.u32(VMPL) {
            _ if policy & POLICY_DEBUG != 0 => Err(Refusal::DebugEnabled),
            _ if policy & POLICY_MIGRATION_AGENT != 0 => Err(Refusal::MigrationAllowed),
            0 => Ok(()),
            level => Err(Refusal::PrivilegeLevel(level)),
        }
    }

    pub(crate) fn check_aliases(&self) -> Result<(), Refusal> {
        let checked = u64::from_le_bytes(self.field(PLATFORM_INFO)) & ALIAS_CHECK_COMPLETE != 0;
        if checked && self.u32(VERSION) > 2 { Ok(()) } else { Err(Refusal::NoAliasCheck) }
    }
}
