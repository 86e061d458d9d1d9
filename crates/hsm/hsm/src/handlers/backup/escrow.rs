//! The escrow key of a service cluster.
//!
//! It is derived from the cluster's private key, so it survives a restore and is not an object
//! that a user could export, use or delete. A rotation adds a random seed, which no earlier backup
//! of the service cluster contains.

use casemate_crypto::{Hash, Secret, constant_time_eq, digest, hybrid, kdf};
use casemate_protocol::identity::Incarnation;
use casemate_protocol::messages::BackupHeader;
use casemate_protocol::messages::provider::{ESCROW_SEEDS_CONTEXT, Rewrap};
use casemate_protocol::{Error, statements};
use prost::Message as _;

use crate::commands::provider::authorize_rewrap;
use crate::runtime::reader::Reader;
use crate::sealing::keyring::Keyring;
use crate::state::State;
use crate::state::provider::is_managed;
use crate::state::replica::transport_key;

const DOMAIN: &[u8] = b"casemate/escrow-key/v1";

/// Returns every escrow key of the cluster, newest first.
fn private_keys<'a>(
    state: &'a State,
    keyring: &Keyring,
) -> Result<impl Iterator<Item = hybrid::PrivateKey> + use<'a>, Error> {
    let binding = state.provider.as_ref().filter(|binding| binding.service);
    let (binding, cluster) = binding.zip(state.cluster.as_ref()).ok_or(Error::BackupNotEscrowed)?;
    let cluster_key = cluster.open_key(keyring)?;
    let salts = binding.escrow_seeds.iter().rev().map(|seed| seed.as_slice()).chain([DOMAIN]);
    Ok(salts.map_while(move |salt| {
        let root = kdf::hkdf_extract(Hash::Sha512, salt, cluster_key.expose());
        let key = kdf::hkdf_expand(Hash::Sha512, root.expose(), DOMAIN, hybrid::PRIVATE_KEY_BYTES);
        hybrid::PrivateKey::from_bytes(key.ok()?.expose()).ok()
    }))
}

pub(crate) fn private_key(state: &State, keyring: &Keyring) -> Result<hybrid::PrivateKey, Error> {
    private_keys(state, keyring)?.next().ok_or(Error::Internal)
}

impl Reader {
    /// Returns the public half of the newest escrow key, if this cluster also holds `key`.
    #[must_use]
    pub fn escrow_successor(&self, key: &[u8]) -> Option<Vec<u8>> {
        let published = self.shared().state.load_full();
        let (state, keyring) = (&published.state, &published.keyring);
        private_keys(state, keyring).ok()?.find(|it| it.public_key() == key)?;
        Some(private_key(state, keyring).ok()?.public_key().to_vec())
    }

    /// Returns the public key of the provider's recipient of this cluster's backups.
    #[must_use]
    pub fn provider_recipient(&self) -> Option<Vec<u8>> {
        self.state().provider.as_ref().map(|binding| binding.escrow_key.clone())
    }
}

/// Returns the backup's key, encrypted for the target.
pub(crate) fn rewrap(state: &State, keyring: &Keyring, request: &Rewrap) -> Result<Vec<u8>, Error> {
    let statement = authorize_rewrap(state, request)?;
    let target = request.target.as_ref().ok_or(Error::Malformed)?;
    let header =
        BackupHeader::decode(request.header.as_slice()).map_err(|_error| Error::BackupDamaged)?;
    let found = private_keys(state, keyring)?.find_map(|escrow| {
        let fingerprint = digest::sha256(&[escrow.public_key()]);
        Some((escrow, header.keys.iter().find(|key| key.key_sha256 == fingerprint)?))
    });
    let (escrow, wrapped) = found.ok_or(Error::BackupNotEscrowed)?;

    let key = escrow
        .open(&statements::backup(&header), &wrapped.sealed)
        .map_err(|_error| Error::BackupDamaged)?;
    hybrid::seal(&target.receiving_key, &statement, key.expose())
        .map_err(|_error| Error::JoinInvalid)
}

pub(crate) fn export_seeds(
    state: &State,
    keyring: &Keyring,
    destination: &[u8],
) -> Result<Vec<u8>, Error> {
    let binding = state.provider.as_ref().filter(|it| it.service && is_managed(state));
    let binding = binding.ok_or(Error::BackupNotEscrowed)?;
    let destination = Incarnation::try_from(destination).or(Err(Error::Malformed))?;
    let key = transport_key(state, keyring, ESCROW_SEEDS_CONTEXT, destination)?;
    let wrapped: Result<Vec<_>, _> =
        binding.escrow_seeds.iter().map(|it| key.wrap_padded(it.as_slice())).collect();
    let sealed = wrapped
        .and_then(|it| hybrid::seal(&binding.escrow_key, ESCROW_SEEDS_CONTEXT, &it.concat()));
    sealed.or(Err(Error::Internal))
}

/// Unwraps a clone's escrow seed. Returns `None` if this cluster already has the seed.
pub(crate) fn new_seed(
    state: &State,
    keyring: &Keyring,
    wrapped: &[u8],
) -> Result<Option<Secret>, Error> {
    let key = transport_key(state, keyring, ESCROW_SEEDS_CONTEXT, keyring.incarnation)?;
    let seed = key.unwrap_padded(wrapped).or(Err(Error::ReplicaInvalid))?;
    let mut known = state.provider.iter().flat_map(|it| &it.escrow_seeds);
    Ok((!known.any(|it| constant_time_eq(it.as_slice(), seed.expose()))).then_some(seed))
}
