//! Parses a crypto-agile event log (TCG PC Client Platform Firmware Profile, "Event Logging").

use casemate_protocol::tpm::SHA256;

use super::{BootError, Fields};

const NO_ACTION: u32 = 3;
pub(super) const SEPARATOR: u32 = 4;
pub(super) const APPLICATION: u32 = 0x8000_0003;
const HCRTM: u32 = 0x8000_0010;
const SIGNATURE: &[u8] = b"Spec ID Event03\0";
const LOCALITY: &[u8] = b"StartupLocality\0";
const ALGORITHMS_MAX: usize = 16;

/// One extension of a PCR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The PCR's index.
    pub pcr: u32,
    /// The digest that the SHA-256 bank was extended with.
    pub sha256: [u8; 32],
    pub(super) event_type: u32,
    /// What the firmware says that it measured. For most types the digest does not cover it.
    pub(super) data: Vec<u8>,
}

/// What a machine measured while it booted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventLog {
    /// The locality from which the TPM was started, which is the last byte of PCR 0's initial value.
    pub(super) locality: u8,
    pub(super) events: Vec<Event>,
}

/// Reads the first record, and returns each algorithm with the bytes of its digests.
fn read_header(log: &mut Fields<'_>) -> Option<Vec<(u16, u16)>> {
    let (_pcr, event_type, _sha1) = (log.u32()?, log.u32()?, log.take(20)?);
    let mut header = Fields(log.sized()?.strip_prefix(SIGNATURE)?);
    let _class_and_version = header.take(8)?;
    let count = header.length32().filter(|it| event_type == NO_ACTION && *it <= ALGORITHMS_MAX)?;
    (0..count).map(|_| Some((header.u16()?, header.u16()?))).collect()
}

fn read_event(log: &mut Fields<'_>, algorithms: &[(u16, u16)]) -> Option<Event> {
    let (pcr, event_type, mut sha256) = (log.u32()?, log.u32()?, None);
    for _ in 0..log.u32()? {
        let algorithm = log.u16()?;
        let (_, bytes) = algorithms.iter().find(|(known, _)| *known == algorithm)?;
        let digest = log.take(usize::from(*bytes))?;
        if algorithm == SHA256 && sha256.replace(digest.try_into().ok()?).is_some() {
            return None;
        }
    }
    let sha256 = sha256.or_else(|| (event_type == NO_ACTION).then_some([0; 32]))?;
    Some(Event { pcr, sha256, event_type, data: log.sized()?.to_vec() })
}

impl EventLog {
    /// Reads a log in its binary form.
    ///
    /// # Errors
    /// [`BootError::NotALog`], [`BootError::NoSha256`] or [`BootError::Malformed`].
    pub fn read(bytes: &[u8]) -> Result<Self, BootError> {
        let mut log = Fields(bytes);
        let algorithms = read_header(&mut log).ok_or(BootError::NotALog)?;
        if !algorithms.contains(&(SHA256, 32)) {
            return Err(BootError::NoSha256);
        }
        // A dump of the firmware's whole log area ends with its unused part.
        let is_padding = |rest: &[u8]| [0, 0xff].iter().any(|it| rest.iter().all(|b| b == it));
        let (mut locality, mut events) = (0, Vec::new());
        while !is_padding(log.0) {
            let offset = bytes.len() - log.0.len();
            let event = read_event(&mut log, &algorithms).ok_or(BootError::Malformed(offset))?;
            match (event.pcr, event.event_type, event.data.strip_prefix(LOCALITY)) {
                (0, NO_ACTION, Some(&[stated])) => locality = stated,
                (0, HCRTM, _) => locality = 4,
                _ => {}
            }
            if event.event_type != NO_ACTION {
                events.push(event);
            }
        }
        Ok(Self { locality, events })
    }
}
