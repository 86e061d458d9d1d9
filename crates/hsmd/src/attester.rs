//! Lets the state machine attest with the device that seals its secrets.

use std::sync::Arc;

use casemate_evidence::{Challenge, Evidence, Offer};
use casemate_hsm::Attester;
use casemate_platform::Platform;

use crate::log;
use crate::sealing_provider::SealingProvider;

#[derive(Debug, thiserror::Error)]
#[error("attested custody needs the `measured` sealing provider")]
pub(crate) struct Unmeasured;

struct Measured(Arc<Platform>);

/// Returns the attester of a daemon with the `measured` sealing provider. No other may have one: a disk under any
/// other provider can hold keys that someone else generated.
pub(crate) fn of(provider: &SealingProvider) -> Option<Arc<dyn Attester>> {
    Some(Arc::new(Measured(Arc::clone(provider.platform()?))))
}

impl Attester for Measured {
    fn offer(&self) -> &Offer {
        self.0.offer()
    }

    fn measurement(&self) -> &[u8] {
        self.0.measurement()
    }

    fn attest(&self, challenge: &Challenge, binding: &[u8; 32]) -> Result<Evidence, String> {
        self.0.attest(challenge, binding).map_err(|error| {
            let cause = log::chain(&error);
            tracing::warn!(cause, "cannot answer a challenge");
            cause
        })
    }
}
