//! Derives the firmware and image tables of an accept list from the event log of a reference machine.

use std::path::{Path, PathBuf};

use casemate_evidence::boot::{EventLog, ImageFile, Reference};

use super::files::read_bounded;
use crate::admin::error::AdminError;

const LOG_MIB_MAX: usize = 64;
const IMAGE_MIB_MAX: usize = 512;

/// One measurement into a PCR that evidence covers.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BootEvent {
    /// The PCR's index.
    pub pcr: u32,
    /// The TCG's name of the event's type, such as `EV_SEPARATOR`.
    pub event_type: String,
    /// The digest that the PCR was extended with.
    pub sha256: [u8; 32],
    /// What the log says was measured, which may be nothing. The digest does not vouch for this text.
    pub description: String,
    /// Whether it precedes the program that the firmware booted, and so occurs under any image.
    pub by_firmware: bool,
}

/// What a reference machine measured, and the tables that accept such a boot.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MeasuredBoot {
    /// In the order of the log.
    pub events: Vec<BootEvent>,
    /// A `[[firmware]]` table and any `[[image]]` tables, as the text of a file that a list can include.
    pub tables: String,
    /// What the signer should know, as sentences.
    pub warnings: Vec<String>,
}

/// Reads a TCG event log, and computes the PCR values of each image
/// (`casemate-appliance.efi`) on that machine's firmware. Without images, it takes the one that the machine booted.
///
/// # Errors
/// If a file is unreadable or invalid, or the log shows no measured boot through UEFI.
pub fn measure_boot(
    log: &Path,
    images: &[PathBuf],
    firmware_name: Option<&str>,
) -> Result<MeasuredBoot, AdminError> {
    let reference = EventLog::read(&read_bounded(log, LOG_MIB_MAX)?);
    let reference =
        reference.and_then(Reference::new).map_err(|cause| AdminError::invalid_file(log, cause))?;
    let read_image = |path: &PathBuf| {
        ImageFile::parse(&read_bounded(path, IMAGE_MIB_MAX)?)
            .map_err(|cause| AdminError::invalid_file(path, cause))
    };
    let images = images.iter().map(read_image).collect::<Result<Vec<_>, _>>()?;
    let events = reference.events().map(|(event, by_firmware)| BootEvent {
        pcr: event.pcr,
        event_type: event.type_name(),
        sha256: event.sha256,
        description: event.description(),
        by_firmware,
    });
    Ok(MeasuredBoot {
        events: events.collect(),
        tables: reference.tables(firmware_name, &images),
        warnings: reference.warnings(&images),
    })
}
