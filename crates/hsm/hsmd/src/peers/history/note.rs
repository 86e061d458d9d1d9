//! The peer history's format on disk.

use casemate_hsm::MemberAddress;
use casemate_protocol::canonical::{CanonicalError, Reader as CanonicalReader, Writer};

use super::{FenceReason, Known, MemberHistory};

const DOMAIN: &str = "casemate/members-noted/v1";

/// `own` is [`super::own_clock`].
pub(super) fn encode(known: &Known, own: i64) -> Vec<u8> {
    let count = |length: usize| u64::try_from(length).unwrap_or(u64::MAX);
    let mut writer = Writer::new(DOMAIN);
    writer.u64(count(known.members.len()));
    for member in &known.members {
        writer.u64(member.node).bytes(member.peer_address.as_bytes()).fixed(&member.identity);
        writer.u8(u8::from(member.witness));
    }
    writer.u64(count(known.histories.len()));
    for (node, past) in &known.histories {
        let fault = past.fault.map_or(0, |fault| fault as u32);
        writer.u64(*node).bytes(&past.start).u64(past.highest()).u32(fault);
        // Stored relative to the system clock, because the time since boot restarts with the machine.
        let ahead = past.clock.map(|clock| clock.saturating_sub(own).to_be_bytes());
        writer.bytes(ahead.as_ref().map_or(&[], <[u8; 8]>::as_slice));
    }
    writer.finish()
}

pub(super) fn decode(content: &[u8], own: i64) -> Result<Known, CanonicalError> {
    let mut reader = CanonicalReader::new(content, DOMAIN)?;
    let mut known = Known::default();
    for _ in 0..reader.u64()? {
        let node = reader.u64()?;
        let address = String::from_utf8(reader.bytes()?.to_vec());
        let peer_address = address.map_err(|_error| CanonicalError::Value)?;
        let (identity, witness) = (reader.fixed()?, reader.u8()? != 0);
        known.members.push(MemberAddress { node, peer_address, identity, witness });
    }
    for _ in 0..reader.u64()? {
        let node = reader.u64()?;
        let (start, version) = (reader.bytes()?.to_vec(), reader.u64()?);
        let fault = FenceReason::from_number(reader.u32()?);
        let ahead = <[u8; 8]>::try_from(reader.bytes()?).map(i64::from_be_bytes);
        let clock = ahead.map(|ahead| ahead.saturating_add(own)).ok();
        known.histories.insert(
            node,
            MemberHistory { start, version, fault, clock, ..MemberHistory::default() },
        );
    }
    reader.finish()?;
    Ok(known)
}
