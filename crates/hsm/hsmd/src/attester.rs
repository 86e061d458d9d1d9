//! Lets the state machine attest with the device that seals its secrets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use casemate_evidence::{Challenge, Evidence, Offer};
use casemate_hsm::Attester;
use casemate_platform::{Platform, PlatformError};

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

    fn all_offers(&self) -> Result<Vec<Offer>, String> {
        self.0.all_offers().map_err(logged)
    }

    fn attest(&self, challenge: &Challenge, binding: &[u8; 32]) -> Result<Evidence, String> {
        self.0.attest(challenge, binding).map_err(logged)
    }
}

fn logged(error: PlatformError) -> String {
    let cause = log::chain(&error);
    tracing::warn!(cause, "cannot answer a challenge");
    cause
}

/// Presents a host but answers no challenge, for keys that the image cannot vouch for.
pub(crate) struct WithoutEvidence<'a> {
    host: &'a dyn Attester,
    challenged: AtomicBool,
}

impl<'a> WithoutEvidence<'a> {
    pub(crate) const fn new(host: &'a dyn Attester) -> Self {
        Self { host, challenged: AtomicBool::new(false) }
    }

    pub(crate) fn was_challenged(&self) -> bool {
        self.challenged.load(Ordering::Relaxed)
    }
}

impl Attester for WithoutEvidence<'_> {
    fn offer(&self) -> &Offer {
        self.host.offer()
    }

    fn measurement(&self) -> &[u8] {
        self.host.measurement()
    }

    fn attest(&self, _: &Challenge, _: &[u8; 32]) -> Result<Evidence, String> {
        self.challenged.store(true, Ordering::Relaxed);
        Err("these keys get no evidence".to_owned())
    }
}
