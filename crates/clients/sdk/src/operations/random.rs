//! Random bytes from an HSM.

use casemate_protocol::limits;
use casemate_protocol::messages::Ask;

use crate::{Client, Error, Result};

/// Random numbers.
impl Client {
    /// Fills `output` from an HSM's random number generator.
    ///
    /// # Errors
    /// If no HSM answers.
    pub fn fill_random(&self, output: &mut [u8]) -> Result<()> {
        for chunk in output.chunks_mut(limits::RANDOM_BYTES_MAX) {
            let random = self.call_for_data(Ask::Random(chunk.len() as u64))?.data;
            if random.len() != chunk.len() {
                return Err(Error::UnexpectedReply);
            }
            chunk.copy_from_slice(&random);
        }
        Ok(())
    }
}
