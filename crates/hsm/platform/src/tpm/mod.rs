//! A host with a TPM and measured boot. It stores nothing in the TPM: all its keys are primary keys.

mod channel;
mod commands;

use std::sync::Mutex;

use casemate_crypto::Secret;
use casemate_evidence::tpm::{
    EndorsementKey, HostKeys, KeyType, PCRS, Pcrs, Point, Quote, TpmEvidence, WrappedCredential,
    attestation_key_template, qualifying_data, sized,
};
use casemate_evidence::{Challenge, Evidence, Offer};
use casemate_protocol::identity::ClusterId;
use casemate_protocol::tpm::SHA256;

pub use self::channel::Tpm;
pub use self::commands::SignedQuote;
use self::commands::{ENDORSEMENT, OWNER, pcr_policy};
use crate::error::PlatformError;
use crate::{Attester, Platform};

const KEYED_HASH: u16 = 0x0008;
const HMAC: u16 = 0x0005;
/// `fixedTPM`, `fixedParent`, `sensitiveDataOrigin`, `adminWithPolicy`, `noDA` and `sign`. Without `userWithAuth`,
/// only the policy permits its use.
const SEALING_ATTRIBUTES: u32 = 0x0004_04b2;
const ROOT_KEY_LABEL: &[u8] = b"casemate/root-key/v1";
/// The cluster's id follows it.
const CLUSTER_KEY_LABEL: &[u8] = b"casemate/cluster-sealing-key/v1";
/// Set in a response code that blames an argument of the command.
const FORMAT_ONE: u32 = 0x80;

struct Host {
    tpm: Tpm,
    keys: HostKeys,
    /// Of the attestation key and the P-256 endorsement key.
    handles: (u32, u32),
    /// The other endorsement keys, derived on first use. Each is a saved context, because a TPM may hold only three keys.
    further_keys: Option<Vec<(EndorsementKey, Vec<u8>)>>,
    /// The values to which the sealing key is bound.
    pcrs: Pcrs,
}

pub(crate) fn open(mut tpm: Tpm) -> Result<Platform, PlatformError> {
    tpm.flush_all()?;
    let pcrs = tpm.read_pcrs()?;
    if let Some(index) = pcrs.unmeasured() {
        return Err(PlatformError::NotMeasured(index));
    }
    let root_key = derive_key(&mut tpm, &pcrs, ROOT_KEY_LABEL)?;
    let attestation =
        tpm.create_primary(ENDORSEMENT, &attestation_key_template(), Point::from_public_area)?;
    let endorsement = create_endorsement_key(&mut tpm, KeyType::P256)?;
    let handles = (attestation.0, endorsement.0);
    let keys = HostKeys { attestation: attestation.1, endorsement: endorsement.1 };
    Ok(Platform {
        offer: Offer::Tpm(keys.clone()),
        measurement: pcrs.measurement().to_vec(),
        tables: pcrs.tables(&keys.endorsement.fingerprint()),
        root_key,
        attester: Mutex::new(Box::new(Host { tpm, keys, handles, further_keys: None, pcrs })),
    })
}

fn create_endorsement_key(
    tpm: &mut Tpm,
    key_type: KeyType,
) -> Result<(u32, EndorsementKey), PlatformError> {
    tpm.create_primary(ENDORSEMENT, &key_type.template(), EndorsementKey::from_public_area)
}

/// The TPM derives a primary key from its seed and the whole template, policy included. Other code can therefore load
/// this key but not use it, or use a key with another policy, which is another key. A sealed blob would not do: anyone
/// can seal bytes of their choice to a policy.
///
/// The owner's seed changes when the TPM is cleared, which makes every disk of this host unreadable.
fn derive_key(tpm: &mut Tpm, pcrs: &Pcrs, label: &[u8]) -> Result<Secret, PlatformError> {
    let template = [
        &KEYED_HASH.to_be_bytes()[..],
        &SHA256.to_be_bytes(),
        &SEALING_ATTRIBUTES.to_be_bytes(),
        &sized(&pcr_policy(pcrs)),
        &HMAC.to_be_bytes(),
        &SHA256.to_be_bytes(),
        &sized(&[]),
    ];
    let (key, ()) = tpm.create_primary(OWNER, &template.concat(), |_| Some(()))?;
    tpm.flush_after(key, |tpm| tpm.hmac(key, label))
}

impl Host {
    fn further_keys(&mut self) -> Result<&[(EndorsementKey, Vec<u8>)], PlatformError> {
        if self.further_keys.is_none() {
            let mut keys = Vec::new();
            for key_type in [KeyType::Rsa2048, KeyType::P384] {
                let (handle, key) = match create_endorsement_key(&mut self.tpm, key_type) {
                    // This TPM lacks the algorithm.
                    Err(PlatformError::Refused { code, .. }) if code & FORMAT_ONE != 0 => continue,
                    created => created?,
                };
                keys.push((key, self.tpm.flush_after(handle, |tpm| tpm.save_context(handle))?));
            }
            self.further_keys = Some(keys);
        }
        Ok(self.further_keys.as_deref().unwrap_or_default())
    }

    /// Returns the endorsement key that a credential was made for, and the credential.
    fn activate(
        &mut self,
        wrapped: &WrappedCredential,
    ) -> Result<(EndorsementKey, [u8; 32]), PlatformError> {
        let key_type = wrapped.key_type().ok_or(PlatformError::OtherHost)?;
        if key_type == KeyType::P256 {
            let credential = self.tpm.activate_credential(self.handles, wrapped)?;
            return Ok((self.keys.endorsement.clone(), credential));
        }
        let found = self.further_keys()?.iter().find(|(key, _)| key.key_type() == key_type);
        let (key, context) = found.cloned().ok_or(PlatformError::OtherHost)?;
        let handles = (self.handles.0, self.tpm.load_context(&context)?);
        let activate = |tpm: &mut Tpm| tpm.activate_credential(handles, wrapped);
        Ok((key, self.tpm.flush_after(handles.1, activate)?))
    }
}

impl Attester for Host {
    fn further_offers(&mut self) -> Result<Vec<Offer>, PlatformError> {
        let attestation = self.keys.attestation.clone();
        let offer = |(key, _): &(EndorsementKey, _)| {
            Offer::Tpm(HostKeys { endorsement: key.clone(), attestation: attestation.clone() })
        };
        Ok(self.further_keys()?.iter().map(offer).collect())
    }

    fn derive_for(&mut self, cluster: ClusterId) -> Result<Option<Secret>, PlatformError> {
        let label = [CLUSTER_KEY_LABEL, cluster.as_bytes()].concat();
        derive_key(&mut self.tpm, &self.pcrs, &label).map(Some)
    }

    fn attest(
        &mut self,
        challenge: &Challenge,
        binding: &[u8; 32],
    ) -> Result<Evidence, PlatformError> {
        let wrapped = challenge.credential.as_ref().ok_or(PlatformError::OtherHost)?;
        let (endorsement, credential) = self.activate(wrapped)?;
        let data = qualifying_data(&challenge.nonce, binding);
        let SignedQuote { quoted, signature } =
            self.tpm.quote(self.handles.0, &PCRS.map(u32::from), &data)?;
        let quote = Quote::read(&quoted).ok_or(PlatformError::InvalidResponse("TPM2_Quote"))?;
        if quote.registers_sha256 != self.pcrs.digest() {
            return Err(PlatformError::PcrsChanged);
        }
        let keys = HostKeys { endorsement, attestation: self.keys.attestation.clone() };
        let (nonce, pcrs) = (challenge.nonce, self.pcrs.clone());
        Ok(Evidence::Tpm(Box::new(TpmEvidence {
            keys,
            nonce,
            credential,
            pcrs,
            quoted,
            signature,
        })))
    }
}
