//! Why the device gives no evidence or sealing key.

use std::io;
use std::path::Path;

/// Why the device gives no evidence or sealing key.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PlatformError {
    /// The device cannot be opened.
    #[error("{path} cannot be used: {cause}")]
    Device {
        /// The device.
        path: String,
        /// The operating system's error.
        cause: io::Error,
    },
    /// Reading from or writing to the TPM failed.
    #[error("the TPM does not answer: {0}")]
    Io(io::Error),
    /// The TPM returned an error.
    #[error("the TPM refuses {command} with code {code:#x}")]
    Refused {
        /// The command's name.
        command: &'static str,
        /// The `TPM_RC`.
        code: u32,
    },
    /// The response to the named command cannot be parsed.
    #[error("the response to {0} is invalid")]
    InvalidResponse(&'static str),
    /// The named hierarchy needs a password.
    #[error("the TPM's {0} hierarchy has a password: remove it with `tpm2_changeauth`")]
    Password(&'static str),
    /// The TPM does not keep SHA-256 PCRs.
    #[error("the TPM's SHA-256 PCR bank is off: enable it in the firmware's settings")]
    NoSha256Bank,
    /// The boot left a PCR at zero.
    #[error(
        "PCR {0} is zero, so the boot was not measured: boot a unified kernel image through UEFI"
    )]
    NotMeasured(u8),
    /// The PCRs are no longer those of the sealing key.
    #[error("a PCR has changed since the sealing key was derived: reboot")]
    PcrsChanged,
    /// The challenge was made for another offer.
    #[error("the challenge is for another host")]
    OtherHost,
    /// The SEV guest driver or the firmware returned an error.
    #[error("the SEV-SNP request {request} failed with status {status:#x}: {cause}")]
    GuestRequest {
        /// The request's name.
        request: &'static str,
        /// The status of the firmware in the low half, and of the hypervisor in the high half.
        status: u64,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The host's certificate table lacks the VCEK.
    #[error(
        "the hypervisor supplies no certificate (VCEK) with SEV-SNP reports: install it on the host"
    )]
    NoCertificate,
}

impl PlatformError {
    pub(crate) fn device(path: &Path) -> impl FnOnce(io::Error) -> Self {
        |cause| Self::Device { path: path.display().to_string(), cause }
    }
}
