//! What a machine stores besides its log: the HSM's identity, its secrets and the member list.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use casemate_cluster::daemon::replaces_stored_members;
#[cfg(feature = "planted")]
use casemate_cluster::testing;
use casemate_crypto::Secret;
use casemate_hsm::{Applier, Entropy, MemberAddress, Reader, Secrets, ThisHsm};

use crate::random::Random;

/// Seeded IDs and nonces. Keys and seals use the real RNG.
pub struct Ids(Mutex<Random>);

impl Ids {
    /// Creates the generator of one process.
    #[must_use]
    pub const fn new(random: Random) -> Self {
        Self(Mutex::new(random))
    }
}

impl Entropy for Ids {
    fn fill(&self, out: &mut [u8]) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).fill(out);
    }
}

struct Kept {
    this: ThisHsm,
    secrets: Secret,
    members: Vec<MemberAddress>,
}

/// A machine. Clones share their state.
#[derive(Clone)]
pub struct Machine(Arc<Mutex<Kept>>);

impl Machine {
    /// Creates a machine with an HSM's secrets, and any member list that it received when joining.
    #[must_use]
    pub fn new(this: ThisHsm, secrets: &Secrets, members: Vec<MemberAddress>) -> Self {
        let this = ThisHsm { id: secrets.hsm(), ..this };
        Self(Arc::new(Mutex::new(Kept { this, secrets: secrets.export(), members })))
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the HSM's description.
    #[must_use]
    pub fn this(&self) -> ThisHsm {
        self.kept().this.clone()
    }

    /// Replaces the secrets atomically.
    pub fn keep(&self, secrets: &Secret) {
        self.kept().secrets = Secret::from_slice(secrets.expose());
    }

    /// Returns the stored secrets.
    #[must_use]
    pub fn secrets(&self) -> Secret {
        Secret::from_slice(self.kept().secrets.expose())
    }

    /// Returns the stored member list.
    pub(crate) fn members(&self) -> Vec<MemberAddress> {
        self.kept().members.clone()
    }

    /// Updates the stored member list.
    pub(crate) fn save_members(&self, reader: &Reader) {
        let (mut kept, members) = (self.kept(), reader.members());
        if replaces_stored_members(&kept.members, &members, reader.last_member()) {
            kept.members = members;
        }
    }

    /// Starts the state machine, with an empty state.
    ///
    /// # Errors
    /// A description of the failure.
    pub fn start(&self, ids: Ids) -> Result<(Reader, Applier), String> {
        let kept = self.kept();
        let secrets = Secrets::import(kept.secrets.expose()).map_err(|error| error.to_string())?;
        casemate_hsm::start(secrets, kept.this.clone(), Box::new(ids))
            .map(|(reader, applier)| (reader, with_bugs(applier)))
            .map_err(|error| error.to_string())
    }
}

/// Applies the injected bug, if there is one.
#[must_use]
pub fn with_bugs(applier: Applier) -> Applier {
    #[cfg(feature = "planted")]
    let applier = {
        let mut applier = applier;
        applier.forgets_requests = testing::has(testing::Bug::ApplyTwice);
        applier
    };
    applier
}

/// Describes a new HSM, with addresses derived from its unique machine number.
#[must_use]
pub fn this_hsm(machine: u64, random: &mut Random) -> ThisHsm {
    let mut id = [0; 10];
    random.fill(&mut id);
    ThisHsm {
        id: casemate_protocol::identity::HsmId::from_bytes(id),
        address: format!("127.0.{}.{}:2223", machine / 250, machine % 250 + 1),
        peer_address: format!("127.0.{}.{}:2224", machine / 250, machine % 250 + 1),
        zone: (machine % 3 + 1).to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        protection: "simulated".to_owned(),
        has_pool_key: false,
    }
}
