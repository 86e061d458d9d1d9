//! The identity of this HSM, and the signed join request that states it.

use casemate_crypto::{Hash, ec};
use casemate_protocol::identity::HsmId;
use casemate_protocol::messages::JoinRequest;
use casemate_protocol::statements;

use crate::commands::join_request::id_of_keys;
use crate::error::StartError;
use crate::sealing::secrets::HsmKeys;

/// The daemon's description of this HSM.
#[derive(Clone, Debug)]
pub struct ThisHsm {
    /// The HSM's id. The value passed in is ignored: a new HSM's id is derived from its keys, and an existing HSM keeps
    /// its own.
    pub id: HsmId,
    /// The address that clients use.
    pub address: String,
    /// The address that other HSMs use.
    pub peer_address: String,
    /// The label of its zone.
    pub zone: String,
    /// The version of its software.
    pub version: String,
    /// How its secrets are protected at rest.
    pub protection: String,
    /// Whether the daemon has a pool key, under which it checks what the provider asks for. Logins and join policies
    /// then offer no other way to the keys that the provider can reach.
    pub has_pool_key: bool,
}

/// Sets a new HSM's id to the digest of its public keys.
pub(crate) fn with_derived_id(this: ThisHsm, own: &HsmKeys) -> Result<ThisHsm, StartError> {
    Ok(ThisHsm { id: id_of_keys(&keys(own)?), ..this })
}

/// Returns a join request with only the public keys filled in.
fn keys(own: &HsmKeys) -> Result<JoinRequest, StartError> {
    let identity = ec::PrivateKey::from_pkcs8(own.identity().expose())?.public_key()?.to_spki()?;
    let receiving_key = own.receiving_key()?.public_key().to_vec();
    Ok(JoinRequest { identity, receiving_key, ..JoinRequest::default() })
}

/// Returns this HSM's signed join request, which also serves as its descriptor in the membership.
pub(crate) fn request(this: &ThisHsm, own: &HsmKeys) -> Result<JoinRequest, StartError> {
    let identity = ec::PrivateKey::from_pkcs8(own.identity().expose())?;
    let mut request = JoinRequest {
        hsm: this.id.as_bytes().to_vec(),
        address: this.address.clone(),
        peer_address: this.peer_address.clone(),
        zone: this.zone.clone(),
        version: this.version.clone(),
        ..keys(own)?
    };
    request.signature = identity.sign_der(Hash::Sha256, &statements::join(&request))?;
    Ok(request)
}
