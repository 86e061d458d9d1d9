//! Derives the firmware and image entries of a list from the event log of a reference machine.
//!
//! ```text
//! log:  firmware, option ROMs, the vendor's programs │ a boot loader and a kernel, or the appliance
//!       kept                                         │ replaced by what booting an image file measures
//! ```

mod describe;
mod image;
mod log;
mod reference;

pub use self::image::ImageFile;
pub use self::log::{Event, EventLog};
pub use self::reference::Reference;

/// Why no entries can be derived.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BootError {
    /// The file has no header of a TPM 2.0 log.
    #[error(
        "expected the event log of a TPM 2.0: a copy of /sys/kernel/security/tpm0/binary_bios_measurements"
    )]
    NotALog,
    /// The firmware does not measure into the SHA-256 bank.
    #[error("the log has no SHA-256 digests: enable that PCR bank in the firmware's settings")]
    NoSha256,
    /// An event cannot be parsed.
    #[error("the event at byte {0} is truncated or malformed")]
    Malformed(usize),
    /// The log ends before the firmware starts a program.
    #[error("the log shows no program that the firmware started from a disk: boot through UEFI")]
    NoBootProgram,
    /// The firmware left a PCR at zero.
    #[error("the firmware measured nothing into PCR {0}")]
    NotMeasured(u8),
    /// The image file is not one whose measurements are known.
    #[error("expected casemate-appliance.efi, but {0}")]
    Image(&'static str),
}

/// Reads little-endian fields from the front of a slice. Each method returns `None` if the input is too short.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    fn length32(&mut self) -> Option<usize> {
        self.u32()?.try_into().ok()
    }

    fn length64(&mut self) -> Option<usize> {
        u64::from_le_bytes(self.array()?).try_into().ok()
    }

    /// Reads bytes that follow their 32-bit length.
    fn sized(&mut self) -> Option<&'a [u8]> {
        let length = self.length32()?;
        self.take(length)
    }
}
