//! Why evidence is refused.

use casemate_protocol::canonical::CanonicalError;

use crate::snp::Firmware;

/// Why evidence is refused. Digests and identifiers are in hexadecimal, as in the list.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The named part cannot be parsed.
    #[error("the {0} is malformed")]
    Malformed(&'static str),
    /// The attestation key or the chip did not sign the quote or report.
    #[error("the signature on the evidence is invalid")]
    BadSignature,
    /// The nonce is not that of this challenge.
    #[error("the evidence is replayed: it answers another challenge")]
    Replayed,
    /// The host attested something else than the verifier expects.
    #[error("the evidence covers other keys or settings than expected")]
    OtherBinding,
    /// The endorsement key or chip is not listed.
    #[error("the host is not on the list: its {what} is {id}")]
    UnlistedHost {
        /// `endorsement key` or `chip id`.
        what: &'static str,
        /// The key's fingerprint, or the id.
        id: String,
    },
    /// Credential activation failed.
    #[error("the attestation key is not in the TPM that holds the listed endorsement key")]
    ForeignAttestationKey,
    /// The boot loader, image or command line is not listed.
    #[error("the image is not on the list: {measured}")]
    UnlistedImage {
        /// The values that differ from the closest entry.
        measured: String,
    },
    /// The firmware, an option ROM or the Secure Boot state is not listed.
    #[error("the firmware is not on the list: {measured}")]
    UnlistedFirmware {
        /// The values that differ from the closest entry.
        measured: String,
    },
    /// No listed CA issued the chip's certificate.
    #[error("the chip's certificate (VCEK) does not chain to a root on the list")]
    UntrustedChip,
    /// The certificate's extensions contradict the report.
    #[error("the certificate (VCEK) is for another chip or firmware version than the report")]
    OtherCertificate,
    /// A key that a cloud provider loaded, or no key, signed the report.
    #[error("the report is not signed by the chip's own key (VCEK)")]
    NotChipKey,
    /// The layout of the report or of its firmware versions is unknown.
    #[error("the report's {what} is {value}, which this release does not support")]
    Unsupported {
        /// The field.
        what: &'static str,
        /// Its value.
        value: u32,
    },
    /// The hypervisor can read the guest's memory.
    #[error("the guest's policy allows debugging")]
    DebugEnabled,
    /// A migration agent can export the guest's memory.
    #[error("the guest's policy allows a migration agent")]
    MigrationAllowed,
    /// More privileged code runs in the guest.
    #[error("the report is from privilege level (VMPL) {0}, not 0")]
    PrivilegeLevel(u32),
    /// A firmware version is below the list's minimum.
    #[error("the {which} firmware is too old: it is {found}, and the list requires {minimum}")]
    OldFirmware {
        /// `reported`, `current`, `committed`, `launch` or `sealing`.
        which: &'static str,
        /// The host's versions.
        found: Firmware,
        /// The list's minimum.
        minimum: Firmware,
    },
    /// The firmware predates the check against memory modules that misreport their size, or has not run it.
    #[error("the firmware has not checked the memory for aliases: update the host's firmware")]
    NoAliasCheck,
}

impl Refusal {
    /// Returns a stable name of the cause, for logs and metrics.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Malformed(_) => "malformed",
            Self::BadSignature => "bad-signature",
            Self::Replayed => "replayed",
            Self::OtherBinding => "other-binding",
            Self::UnlistedHost { .. } => "unlisted-host",
            Self::ForeignAttestationKey => "foreign-attestation-key",
            Self::UnlistedImage { .. } => "unlisted-image",
            Self::UnlistedFirmware { .. } => "unlisted-firmware",
            Self::UntrustedChip => "untrusted-chip",
            Self::OtherCertificate => "other-certificate",
            Self::NotChipKey => "not-chip-key",
            Self::Unsupported { .. } => "unsupported",
            Self::DebugEnabled => "debug-enabled",
            Self::MigrationAllowed => "migration-allowed",
            Self::PrivilegeLevel(_) => "privilege-level",
            Self::OldFirmware { .. } => "old-firmware",
            Self::NoAliasCheck => "no-alias-check",
        }
    }
}

/// Runs a decoder on input of bounded size, and names the part if either fails.
pub(crate) fn decode_bounded<T>(
    part: &'static str,
    bytes: &[u8],
    bytes_max: usize,
    decode: fn(&[u8]) -> Result<T, CanonicalError>,
) -> Result<T, Refusal> {
    let decoded = (bytes.len() <= bytes_max).then(|| decode(bytes).ok());
    decoded.flatten().ok_or(Refusal::Malformed(part))
}
