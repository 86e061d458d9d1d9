//! A host with a TPM and measured boot. It stores nothing in the TPM: all three keys are primary keys.

mod channel;
mod commands;

use std::sync::Mutex;

use casemate_crypto::Secret;
use casemate_evidence::tpm::{
    HostKeys, PCRS, Pcrs, Point, Quote, TpmEvidence, attestation_key_template,
    endorsement_key_template, qualifying_data, sized,
};
use casemate_evidence::{Challenge, Evidence, Offer};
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

struct Host {
    tpm: Tpm,
    keys: HostKeys,
    /// Of the attestation key and the endorsement key.
    handles: (u32, u32),
    /// The values to which the sealing key is bound.
    pcrs: Pcrs,
}

pub(crate) fn open(mut tpm: Tpm) -> Result<Platform, PlatformError> {
    tpm.flush_all()?;
    let pcrs = tpm.read_pcrs()?;
    if let Some(index) = pcrs.unmeasured() {
        return Err(PlatformError::NotMeasured(index));
    }
    let root_key = derive_root_key(&mut tpm, &pcrs)?;
    let mut create = |template| tpm.create_primary(ENDORSEMENT, template, Point::from_public_area);
    let templates = (attestation_key_template(), endorsement_key_template());
    let (attestation, endorsement) = (create(&templates.0)?, create(&templates.1)?);
    let handles = (attestation.0, endorsement.0);
    let keys = HostKeys { attestation: attestation.1, endorsement: endorsement.1 };
    Ok(Platform {
        offer: Offer::Tpm(keys.clone()),
        measurement: pcrs.measurement().to_vec(),
        tables: pcrs.tables(&keys.endorsement.fingerprint()),
        root_key,
        attester: Mutex::new(Box::new(Host { tpm, keys, handles, pcrs })),
    })
}

/// The TPM derives a primary key from its seed and the whole template, policy included. Other code can therefore load
/// this key but not use it, or use a key with another policy, which is another key. A sealed blob would not do: anyone
/// can seal bytes of their choice to a policy.
///
/// The owner's seed changes when the TPM is cleared, which makes every disk of this host unreadable.
fn derive_root_key(tpm: &mut Tpm, pcrs: &Pcrs) -> Result<Secret, PlatformError> {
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
    let root_key = tpm.hmac(key, ROOT_KEY_LABEL)?;
    tpm.flush(key)?;
    Ok(root_key)
}

impl Attester for Host {
    fn attest(
        &mut self,
        challenge: &Challenge,
        binding: &[u8; 32],
    ) -> Result<Evidence, PlatformError> {
        let wrapped = challenge.credential.as_ref().ok_or(PlatformError::OtherHost)?;
        let credential = self.tpm.activate_credential(self.handles, wrapped)?;
        let data = qualifying_data(&challenge.nonce, binding);
        let SignedQuote { quoted, signature } =
            self.tpm.quote(self.handles.0, &PCRS.map(u32::from), &data)?;
        let quote = Quote::read(&quoted).ok_or(PlatformError::InvalidResponse("TPM2_Quote"))?;
        if quote.registers_sha256 != self.pcrs.digest() {
            return Err(PlatformError::PcrsChanged);
        }
        let (keys, nonce, pcrs) = (self.keys.clone(), challenge.nonce, self.pcrs.clone());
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
