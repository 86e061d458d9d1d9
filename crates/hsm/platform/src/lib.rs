//! Evidence and a sealing key from this machine's TPM or SEV-SNP processor (docs/internals/evidence.md).
//!
//! Both come from one device and one measured state, so evidence also shows who can derive the sealing key. The only
//! `unsafe` is the ioctl in `snp/driver.rs`.

mod error;
mod snp;
mod tpm;

use std::fmt;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use casemate_crypto::{Hash, Secret, hmac};
use casemate_evidence::{Challenge, Evidence, Kind, Offer};
use casemate_protocol::identity::ClusterId;

pub use error::PlatformError;
pub use tpm::{SignedQuote, Tpm};

const SEV_GUEST: &str = "/dev/sev-guest";
const TPM: &str = "/dev/tpmrm0";
const SEALING_DOMAIN: &[u8] = b"casemate/sealing-key/v1\0";

/// Hardware that vouches for the running image.
trait Attester: Send {
    fn attest(
        &mut self,
        challenge: &Challenge,
        binding: &[u8; 32],
    ) -> Result<Evidence, PlatformError>;

    /// Returns the offers other than the first.
    fn further_offers(&mut self) -> Result<Vec<Offer>, PlatformError> {
        Ok(Vec::new())
    }

    /// Has the device itself derive a cluster's sealing key, if it can.
    fn derive_for(&mut self, _cluster: ClusterId) -> Result<Option<Secret>, PlatformError> {
        Ok(None)
    }
}

/// This machine's root of trust. It keeps its device open, so it works inside a sandbox.
pub struct Platform {
    attester: Mutex<Box<dyn Attester>>,
    offer: Offer,
    measurement: Vec<u8>,
    tables: String,
    root_key: Secret,
}

impl Platform {
    /// Opens a TPM device, a socket of swtpm or `/dev/sev-guest`, and derives the sealing key.
    ///
    /// The default is `/dev/sev-guest` if it exists, and otherwise `/dev/tpmrm0`.
    ///
    /// # Errors
    /// [`PlatformError`].
    pub fn open(device: Option<&Path>) -> Result<Self, PlatformError> {
        let default = || Path::new(if Path::new(SEV_GUEST).exists() { SEV_GUEST } else { TPM });
        let device = device.unwrap_or_else(default);
        #[cfg(feature = "testing")]
        if device.extension().is_some_and(|extension| extension == "simulated-snp") {
            return snp::open(snp::simulated::load(device)?);
        }
        if device.ends_with("sev-guest") {
            snp::open(snp::Driver::open(device)?)
        } else {
            tpm::open(Tpm::open(device)?)
        }
    }

    /// Returns the kind of evidence that this machine produces.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        self.offer.kind()
    }

    /// Returns what a verifier needs to challenge this machine.
    #[must_use]
    pub const fn offer(&self) -> &Offer {
        &self.offer
    }

    /// Returns [`Platform::offer`], and then an offer for each further endorsement key.
    ///
    /// The first call derives an RSA key, for which a discrete TPM may need many seconds.
    ///
    /// # Errors
    /// [`PlatformError`].
    pub fn all_offers(&self) -> Result<Vec<Offer>, PlatformError> {
        Ok([vec![self.offer.clone()], self.device().further_offers()?].concat())
    }

    fn device(&self) -> MutexGuard<'_, Box<dyn Attester>> {
        self.attester.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns PCR 11, or the launch measurement.
    #[must_use]
    pub fn measurement(&self) -> &[u8] {
        &self.measurement
    }

    /// Returns this machine's values as the TOML tables of a list. They are a claim, not evidence.
    #[must_use]
    pub fn describe(&self) -> String {
        self.tables.clone()
    }

    /// Answers a challenge. It waits for the device, which serves one call at a time.
    ///
    /// The evidence says that this image vouches for `binding`, so it must never be a value that a peer chose.
    ///
    /// # Errors
    /// [`PlatformError`].
    pub fn attest(
        &self,
        challenge: &Challenge,
        binding: &[u8; 32],
    ) -> Result<Evidence, PlatformError> {
        self.device().attest(challenge, binding)
    }

    /// Returns 32 bytes that only this image, on this machine with this firmware, can derive.
    #[must_use]
    pub fn sealing_key(&self, purpose: &str) -> Secret {
        let input = [SEALING_DOMAIN, purpose.as_bytes()];
        Secret::from_slice(hmac::sign(Hash::Sha256, self.root_key.expose(), &input).as_ref())
    }

    /// Like [`Platform::sealing_key`], for one cluster. A TPM computes it from the id, so nothing that anyone
    /// obtained from the TPM before the cluster existed reveals it.
    ///
    /// # Errors
    /// [`PlatformError`].
    pub fn cluster_sealing_key(&self, cluster: ClusterId) -> Result<Secret, PlatformError> {
        let derived = self.device().derive_for(cluster)?;
        Ok(derived.unwrap_or_else(|| self.sealing_key(&cluster.to_string())))
    }
}

impl fmt::Debug for Platform {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Platform").field("kind", &self.kind()).finish_non_exhaustive()
    }
}
