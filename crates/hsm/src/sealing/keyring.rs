//! The keys that seal: derived from the module's secrets, one for each purpose and version.
//!
//! What the replicated state is sealed by hangs on the masking key. What a client holds hangs on the root of the incarnation, and once the
//! masking key was renewed on both together: who lacks one of them, a backup or an HSM that was taken out, has none of these keys.

use casemate_crypto::{Hash, Secret, kdf};
use casemate_protocol::canonical::Writer;
use casemate_protocol::identity::{ClusterId, Incarnation};
use zeroize::Zeroizing;

use super::purpose::Purpose;
use super::secrets::Secrets;

/// The key of one purpose.
pub(crate) struct PurposeKey(pub(crate) Secret);

/// One version of the masking key, as keys per purpose.
struct MaskingKeys {
    version: u32,
    hedge: Secret,
    log: PurposeKey,
    token: PurposeKey,
    snapshot: PurposeKey,
}

/// The keys that hang on the incarnation's root, at one version of the masking key.
struct RootKeys {
    version: u32,
    hedge: Secret,
    session: PurposeKey,
    ticket: PurposeKey,
    chain: PurposeKey,
    backup: PurposeKey,
}

impl RootKeys {
    fn new(version: u32, root: &Secret) -> Self {
        Self {
            version,
            hedge: derive(root, "hedge"),
            session: PurposeKey(derive(root, "session")),
            ticket: PurposeKey(derive(root, "ticket")),
            chain: PurposeKey(derive(root, "chain")),
            backup: PurposeKey(derive(root, "backup")),
        }
    }
}

/// All keys that seal, derived from the module's secrets.
pub(crate) struct Keyring {
    pub(crate) cluster: ClusterId,
    pub(crate) incarnation: Incarnation,
    masking: Vec<MaskingKeys>,
    /// First those of the root alone, version 0; then those of the root together with each masking key.
    roots: Vec<RootKeys>,
    /// The version of the root keys that new seals use.
    pub(crate) root_version: u32,
    index: Secret,
    state: Secret,
}

/// Derives the key of one use from a root: SP 800-108 counter mode, HMAC-SHA-512.
fn derive(root: &Secret, label: &str) -> Secret {
    let input = Writer::new("casemate/key/v1").bytes(label.as_bytes()).finish();
    let mut out = Zeroizing::new([0; 32]);
    kdf::counter_hmac(Hash::Sha512, root.expose(), b"casemate key", &input, out.as_mut());
    Secret::from_slice(out.as_ref())
}

impl Keyring {
    /// Derives every key, after a renewal of the masking key that made `version`.
    pub(crate) fn renewed(secrets: &Secrets, version: u32) -> Self {
        Self { root_version: version, ..Self::new(secrets) }
    }

    /// Derives every key.
    pub(crate) fn new(secrets: &Secrets) -> Self {
        let root = secrets.incarnation_root();
        let with_root = secrets.masking_keys().map(|(version, key)| {
            let both = Secret::from_vec([root.expose(), key.expose()].concat());
            RootKeys::new(version, &both)
        });
        let masking = secrets.masking_keys().map(|(version, key)| MaskingKeys {
            version,
            hedge: derive(key, "hedge"),
            log: PurposeKey(derive(key, "log")),
            token: PurposeKey(derive(key, "token")),
            snapshot: PurposeKey(derive(key, "snapshot")),
        });
        Self {
            cluster: secrets.cluster(),
            incarnation: secrets.incarnation(),
            masking: masking.collect(),
            roots: std::iter::once(RootKeys::new(0, root)).chain(with_root).collect(),
            root_version: 0,
            // These two stay: an HSM that has not heard of a new masking key must read what a client has seen, and all must agree on the hash.
            index: derive(root, "index"),
            // Restores keep the state and its hash; incarnations differ in all else.
            state: derive(root, "state hash"),
        }
    }

    /// Returns the key of index tokens.
    pub(crate) const fn index_key(&self) -> &Secret {
        &self.index
    }

    /// Returns the key of state hashes.
    pub(crate) const fn state_key(&self) -> &Secret {
        &self.state
    }

    /// Returns the newest version of the masking key, which new seals use.
    pub(crate) fn masking_version(&self) -> u32 {
        self.masking.last().map_or(0, |keys| keys.version)
    }

    /// Returns the key of a purpose at a version, and what hedges its seals.
    pub(crate) fn keys(&self, purpose: Purpose, version: u32) -> Option<(&PurposeKey, &Secret)> {
        if purpose.of_incarnation() {
            let keys = self.roots.iter().find(|keys| keys.version == version)?;
            let key = match purpose {
                Purpose::Session => &keys.session,
                Purpose::Ticket => &keys.ticket,
                Purpose::Backup => &keys.backup,
                Purpose::Chain | Purpose::Log | Purpose::Token | Purpose::Snapshot => &keys.chain,
            };
            return Some((key, &keys.hedge));
        }
        let keys = self.masking.iter().find(|keys| keys.version == version)?;
        let key = match purpose {
            Purpose::Log => &keys.log,
            Purpose::Snapshot => &keys.snapshot,
            Purpose::Token
            | Purpose::Session
            | Purpose::Ticket
            | Purpose::Chain
            | Purpose::Backup => &keys.token,
        };
        Some((key, &keys.hedge))
    }
}
