//! Says in words what an event measured (TCG PC Client Platform Firmware Profile, "Event Types"; UEFI, "Device Path Protocol").

use super::Fields;
use super::log::{APPLICATION, Event, SEPARATOR};

const EVENT_TAG: u32 = 6;
const VARIABLES: [u32; 4] = [0x8000_0001, 0x8000_0002, 0x8000_000c, 0x8000_00e0];
const PROGRAMS: [u32; 3] = [APPLICATION, 0x8000_0004, 0x8000_0005];
const CHARACTERS_MAX: usize = 120;

/// The type and subtype of a node in a device path.
const PCI: [u8; 2] = [1, 1];
const FILE: [u8; 2] = [4, 4];
const FIRMWARE_FILE: [u8; 2] = [4, 6];
const OPTION_ROM: [u8; 2] = [4, 8];

const TYPE_NAMES: [(u32, &str); 22] = [
    (1, "EV_POST_CODE"),
    (SEPARATOR, "EV_SEPARATOR"),
    (5, "EV_ACTION"),
    (EVENT_TAG, "EV_EVENT_TAG"),
    (7, "EV_S_CRTM_CONTENTS"),
    (8, "EV_S_CRTM_VERSION"),
    (0xc, "EV_COMPACT_HASH"),
    (0xd, "EV_IPL"),
    (0xf, "EV_NONHOST_CODE"),
    (0x11, "EV_NONHOST_INFO"),
    (0x12, "EV_OMIT_BOOT_DEVICE_EVENTS"),
    (0x13, "EV_POST_CODE2"),
    (0x8000_0001, "EV_EFI_VARIABLE_DRIVER_CONFIG"),
    (APPLICATION, "EV_EFI_BOOT_SERVICES_APPLICATION"),
    (0x8000_0004, "EV_EFI_BOOT_SERVICES_DRIVER"),
    (0x8000_0005, "EV_EFI_RUNTIME_SERVICES_DRIVER"),
    (0x8000_0007, "EV_EFI_ACTION"),
    (0x8000_0008, "EV_EFI_PLATFORM_FIRMWARE_BLOB"),
    (0x8000_000a, "EV_EFI_PLATFORM_FIRMWARE_BLOB2"),
    (0x8000_0010, "EV_EFI_HCRTM_EVENT"),
    (0x8000_00e0, "EV_EFI_VARIABLE_AUTHORITY"),
    (0x8000_00e1, "EV_EFI_SPDM_FIRMWARE_BLOB"),
];

/// Returns the text of bytes that are printable ASCII, as such or in UTF-16, with any NULs at the end.
fn text(bytes: &[u8]) -> Option<String> {
    let is_wide = bytes.iter().skip(1).step_by(2).all(|byte| *byte == 0);
    let letters = bytes.iter().step_by(if is_wide { 2 } else { 1 }).map(|byte| char::from(*byte));
    let letters: String = letters.collect();
    let letters = letters.trim_end_matches(['\0', '\n']);
    let is_printable = letters.chars().all(|letter| matches!(letter, ' '..='~'));
    (is_printable && !letters.is_empty()).then(|| letters.to_owned())
}

fn guid(bytes: &[u8]) -> Option<String> {
    let mut fields = Fields(bytes);
    let (first, second, third) = (fields.u32()?, fields.u16()?, fields.u16()?);
    let (fourth, fifth) = (hex::encode(fields.take(2)?), hex::encode(fields.take(6)?));
    Some(format!("{first:08x}-{second:04x}-{third:04x}-{fourth}-{fifth}"))
}

impl Event {
    /// Returns the name of its type in the TCG's profile, or else the number.
    #[must_use]
    pub fn type_name(&self) -> String {
        let known = TYPE_NAMES.iter().find(|(number, _)| *number == self.event_type);
        known.map_or_else(|| format!("{:#010x}", self.event_type), |(_, name)| (*name).to_owned())
    }

    /// Returns one line of printable ASCII, which is empty if the event names nothing.
    #[must_use]
    pub fn description(&self) -> String {
        let description = match self.event_type {
            found if PROGRAMS.contains(&found) => self.program(),
            found if VARIABLES.contains(&found) => {
                self.variable().map(|(name, value)| match value {
                    [flag] => format!("{name} = {flag}"),
                    _ => format!("{name}, {} bytes", value.len()),
                })
            }
            EVENT_TAG => self.data.get(8..).and_then(text),
            _ => text(&self.data),
        };
        description.unwrap_or_default().chars().take(CHARACTERS_MAX).collect()
    }

    /// Reads a `UEFI_VARIABLE_DATA`, and returns the name and the value.
    fn variable(&self) -> Option<(String, &[u8])> {
        let mut fields = Fields(self.data.get(16..)?);
        let (characters, bytes) = (fields.length64()?, fields.length64()?);
        Some((text(fields.take(characters.checked_mul(2)?)?)?, fields.take(bytes)?))
    }

    /// Returns the kind and contents of each node in the device path of a `UEFI_IMAGE_LOAD_EVENT`.
    fn path(&self) -> impl Iterator<Item = ([u8; 2], &[u8])> {
        let mut fields = Fields(self.data.get(32..).unwrap_or_default());
        std::iter::from_fn(move || {
            let (kind, length) = (fields.array()?, fields.u16()?);
            Some((kind, fields.take(usize::from(length).checked_sub(4)?)?))
        })
    }

    fn program(&self) -> Option<String> {
        let parts = self.path().filter_map(|(kind, contents)| match (kind, contents) {
            (PCI, [function, device]) => Some(format!("PCI {device:02x}.{function:x}")),
            (FILE, _) => text(contents),
            (FIRMWARE_FILE, _) => Some(format!("firmware file {}", guid(contents)?)),
            (OPTION_ROM, _) => Some("option ROM".to_owned()),
            _ => None,
        });
        parts.reduce(|path, part| format!("{path} {part}"))
    }

    /// Whether it measured an EFI program into PCR 4.
    pub(super) const fn is_application(&self) -> bool {
        self.pcr == 4 && self.event_type == APPLICATION
    }

    /// Whether the program that it measured is stored in the firmware.
    pub(super) fn is_firmware_file(&self) -> bool {
        self.path().any(|(kind, _)| kind == FIRMWARE_FILE)
    }
}
