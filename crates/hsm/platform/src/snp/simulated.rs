//! A simulated secure processor, for tests.

use casemate_crypto::Secret;
use casemate_evidence::snp::Report;
use casemate_evidence::testing::SimulatedGuest;

use super::SecureProcessor;
use crate::error::PlatformError;

#[cfg(feature = "testing")]
pub(crate) fn load(path: &std::path::Path) -> Result<SimulatedGuest, PlatformError> {
    let parse =
        |bytes: Vec<u8>| SimulatedGuest::load(&bytes).ok_or(std::io::ErrorKind::InvalidData);
    std::fs::read(path)
        .and_then(|bytes| Ok(parse(bytes)?))
        .map_err(PlatformError::device(path))
}

impl SecureProcessor for SimulatedGuest {
    fn request_report(&self, data: &[u8; 64]) -> Result<(Report, Vec<u8>), PlatformError> {
        Ok(self.report(data))
    }

    fn request_key(&self, tcb: u64) -> Result<Secret, PlatformError> {
        Ok(self.derived_key(tcb))
    }
}
