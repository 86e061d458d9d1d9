//! The few TPM commands that an HSM needs (TPM 2.0 Library, Part 3). A full TPM library would be larger than the daemon.

use casemate_crypto::{Secret, digest, ec};
use casemate_evidence::tpm::{
    KeyType, P384_POLICY_BRANCHES, PCRS, Pcrs, SHA384, WrappedCredential, sized,
};
use casemate_protocol::tpm::{ECDSA, NULL, Reader, SHA256};

use super::channel::{Command, Tpm};
use crate::error::PlatformError;

const CREATE_PRIMARY: Command = ("TPM2_CreatePrimary", 0x131);
const ACTIVATE_CREDENTIAL: Command = ("TPM2_ActivateCredential", 0x147);
const POLICY_SECRET: Command = ("TPM2_PolicySecret", 0x151);
const HMAC: Command = ("TPM2_HMAC", 0x155);
const QUOTE: Command = ("TPM2_Quote", 0x158);
const CONTEXT_LOAD: Command = ("TPM2_ContextLoad", 0x161);
const CONTEXT_SAVE: Command = ("TPM2_ContextSave", 0x162);
const FLUSH_CONTEXT: Command = ("TPM2_FlushContext", 0x165);
const POLICY_OR: Command = ("TPM2_PolicyOR", 0x171);
const START_AUTH_SESSION: Command = ("TPM2_StartAuthSession", 0x176);
const GET_CAPABILITY: Command = ("TPM2_GetCapability", 0x17a);
const PCR_READ: Command = ("TPM2_PCR_Read", 0x17e);
const POLICY_PCR: Command = ("TPM2_PolicyPCR", 0x17f);

/// A hierarchy's name and handle.
pub(super) type Hierarchy = (&'static str, u32);
pub(super) const OWNER: Hierarchy = ("owner", 0x4000_0001);
pub(super) const ENDORSEMENT: Hierarchy = ("endorsement", 0x4000_000b);

/// `TPM_RH_NULL` and `TPM_RS_PW`.
const NO_HANDLE: u32 = 0x4000_0007;
const PASSWORD: u32 = 0x4000_0009;
const FIRST_LOADED_SESSION: u32 = 0x0200_0000;
const FIRST_TRANSIENT_OBJECT: u32 = 0x8000_0000;
/// `TPM_RC_BAD_AUTH` for the first session.
const BAD_PASSWORD: u32 = 0x9a2;
/// `TPM_RC_POLICY_FAIL` for the first session.
const POLICY_FAILED: u32 = 0x99d;
/// A `TPM2B` without contents.
const EMPTY: &[u8] = &[0, 0];

/// The result of `TPM2_Quote`.
#[derive(Debug)]
pub struct SignedQuote {
    /// `TPMS_ATTEST`.
    pub quoted: Vec<u8>,
    /// The ECDSA signature on it, DER.
    pub signature: Vec<u8>,
}

/// Encodes a `TPML_PCR_SELECTION` of the SHA-256 bank.
fn selection<T: Copy + Into<u32>>(indexes: &[T]) -> Vec<u8> {
    // A three-byte bitmap, as on every PC Client TPM: PCR 0 is bit 0 of the first byte.
    let selected =
        indexes.iter().fold(0_u32, |all, index| all | 1_u32.wrapping_shl((*index).into()));
    let [first, second, third, _] = selected.to_le_bytes();
    [&[0, 0, 0, 1][..], &SHA256.to_be_bytes(), &[3, first, second, third]].concat()
}

/// Returns the digest of the policy that [`Tpm::hmac`] satisfies.
pub(super) fn pcr_policy(pcrs: &Pcrs) -> [u8; 32] {
    digest::sha256(&[&[0; 32], &POLICY_PCR.1.to_be_bytes(), &selection(&PCRS), &pcrs.digest()])
}

/// Reads the first parameter, a `TPM2B`, of the response to a command with sessions.
fn first_parameter<'a>(response: &mut Reader<'a>) -> Option<&'a [u8]> {
    let _parameter_bytes = response.u32()?;
    response.sized()
}

fn read_quote(response: &mut Reader<'_>) -> Option<SignedQuote> {
    let quoted = first_parameter(response)?.to_vec();
    (response.u16()? == ECDSA && response.u16()? == SHA256).then_some(())?;
    let (r, s) = (response.sized()?, response.sized()?);
    Some(SignedQuote { quoted, signature: ec::der_signature(r, s)? })
}

impl Tpm {
    /// Quotes PCRs of the SHA-256 bank with an ECDSA key that has no password.
    ///
    /// # Errors
    /// [`PlatformError::Io`], [`PlatformError::Refused`] or [`PlatformError::InvalidResponse`].
    pub fn quote(
        &mut self,
        key: u32,
        indexes: &[u32],
        qualifying_data: &[u8; 32],
    ) -> Result<SignedQuote, PlatformError> {
        let parameters = [&sized(qualifying_data)[..], &NULL.to_be_bytes(), &selection(indexes)];
        self.call(QUOTE, (&[key], &[PASSWORD]), &parameters, read_quote)
    }

    /// Reads [`PCRS`]. They are eight, which is as many as one response holds.
    pub(super) fn read_pcrs(&mut self) -> Result<Pcrs, PlatformError> {
        let selection = selection(&PCRS);
        let pcrs = self.call(PCR_READ, (&[], &[]), &[&selection], |response| {
            let _update_counter = response.u32()?;
            if response.take(selection.len()) != Some(&selection) {
                return Some(None);
            }
            let values = (0..response.u32()?).map(|_| response.sized()?.try_into().ok());
            let values: Vec<[u8; 32]> = values.collect::<Option<_>>()?;
            Some(Some(Pcrs::new(values.try_into().ok()?)))
        })?;
        pcrs.ok_or(PlatformError::NoSha256Bank)
    }

    /// Derives a key from a hierarchy's seed and a template, and returns its handle and parsed `TPMT_PUBLIC`.
    pub(super) fn create_primary<T>(
        &mut self,
        (name, hierarchy): Hierarchy,
        template: &[u8],
        parse: fn(&[u8]) -> Option<T>,
    ) -> Result<(u32, T), PlatformError> {
        let (no_password_or_data, no_pcrs) = (sized(&[0; 4]), [0; 4]);
        let parameters = [&no_password_or_data[..], &sized(template), EMPTY, &no_pcrs];
        let created =
            self.call(CREATE_PRIMARY, (&[hierarchy], &[PASSWORD]), &parameters, |response| {
                Some((response.u32()?, parse(first_parameter(response)?)?))
            });
        created.map_err(|error| match error {
            PlatformError::Refused { code: BAD_PASSWORD, .. } => PlatformError::Password(name),
            error => error,
        })
    }

    /// Computes an HMAC with a key whose policy is [`pcr_policy`].
    pub(super) fn hmac(&mut self, key: u32, message: &[u8]) -> Result<Secret, PlatformError> {
        let computed = self.with_policy_session(SHA256, |tpm, session| {
            tpm.call(POLICY_PCR, (&[session], &[]), &[EMPTY, &selection(&PCRS)], |_| Some(()))?;
            let parameters = [&sized(message)[..], &SHA256.to_be_bytes()];
            tpm.call(HMAC, (&[key], &[session]), &parameters, |response| {
                first_parameter(response).filter(|tag| tag.len() == 32).map(Secret::from_slice)
            })
        });
        computed.map_err(|error| match error {
            PlatformError::Refused { code: POLICY_FAILED, .. } => PlatformError::PcrsChanged,
            error => error,
        })
    }

    /// Unwraps a credential, which succeeds only if it was made for both keys.
    pub(super) fn activate_credential(
        &mut self,
        (attestation_key, endorsement_key): (u32, u32),
        wrapped: &WrappedCredential,
    ) -> Result<[u8; 32], PlatformError> {
        let is_p384 = wrapped.key_type() == Some(KeyType::P384);
        self.with_policy_session(if is_p384 { SHA384 } else { SHA256 }, |tpm, session| {
            let unrestricted = [EMPTY, EMPTY, EMPTY, &[0; 4]];
            let handles = [ENDORSEMENT.1, session];
            tpm.call(POLICY_SECRET, (&handles, &[PASSWORD]), &unrestricted, |_| Some(()))?;
            // This key also accepts an empty password, but each power loss would then count toward a lockout.
            if is_p384 {
                let [first, second] = P384_POLICY_BRANCHES.map(|digest| sized(&digest));
                let branches = [&2_u32.to_be_bytes()[..], &first, &second];
                tpm.call(POLICY_OR, (&[session], &[]), &branches, |_| Some(()))?;
            }
            let (keys, sessions) = ([attestation_key, endorsement_key], [PASSWORD, session]);
            let parameters = [&sized(&wrapped.id_object)[..], &sized(&wrapped.encrypted_seed)];
            let activated =
                tpm.call(ACTIVATE_CREDENTIAL, (&keys, &sessions), &parameters, |response| {
                    first_parameter(response)?.try_into().ok()
                });
            activated.map_err(|error| match error {
                // A format-one code that blames a parameter.
                PlatformError::Refused { code, .. } if code & 0xc0 == 0xc0 => {
                    PlatformError::OtherHost
                }
                error => error,
            })
        })
    }

    fn with_policy_session<T>(
        &mut self,
        hash: u16,
        run: impl FnOnce(&mut Self, u32) -> Result<T, PlatformError>,
    ) -> Result<T, PlatformError> {
        const POLICY: &[u8] = &[1];
        // The nonce protects only HMACs, which these sessions do not use.
        let nonce = sized(&[0; 16]);
        let parameters = [&nonce, EMPTY, POLICY, &NULL.to_be_bytes(), &hash.to_be_bytes()];
        let handles = [NO_HANDLE; 2];
        let session = self.call(START_AUTH_SESSION, (&handles, &[]), &parameters, |it| it.u32())?;
        self.flush_after(session, |tpm| run(tpm, session))
    }

    /// Frees a key or a session once `run` has ended, also with an error.
    pub(super) fn flush_after<T>(
        &mut self,
        handle: u32,
        run: impl FnOnce(&mut Self) -> Result<T, PlatformError>,
    ) -> Result<T, PlatformError> {
        let result = run(self);
        let flushed = self.flush(handle);
        result.and_then(|value| flushed.map(|()| value))
    }

    /// Returns a key's `TPMS_CONTEXT`, which only this TPM can load, and only until its next reset.
    pub(super) fn save_context(&mut self, key: u32) -> Result<Vec<u8>, PlatformError> {
        self.call(CONTEXT_SAVE, (&[key], &[]), &[], |response| {
            let (sequence_and_handles, blob) = (response.take(16)?, response.sized()?);
            Some([sequence_and_handles, &sized(blob)].concat())
        })
    }

    pub(super) fn load_context(&mut self, context: &[u8]) -> Result<u32, PlatformError> {
        self.call(CONTEXT_LOAD, (&[], &[]), &[context], |response| response.u32())
    }

    fn flush(&mut self, handle: u32) -> Result<(), PlatformError> {
        self.call(FLUSH_CONTEXT, (&[], &[]), &[&handle.to_be_bytes()], |_| Some(()))
    }

    /// Frees what an earlier process left loaded. Behind the kernel's resource manager there is nothing.
    pub(super) fn flush_all(&mut self) -> Result<(), PlatformError> {
        const HANDLES: u32 = 1;
        for first in [FIRST_TRANSIENT_OBJECT, FIRST_LOADED_SESSION] {
            let parameters = [HANDLES, first, 64].map(u32::to_be_bytes);
            let handles: Vec<u32> =
                self.call(GET_CAPABILITY, (&[], &[]), &[parameters.as_flattened()], |response| {
                    let (_more, _capability) = (response.u8()?, response.u32()?);
                    (0..response.u32()?).map(|_| response.u32()).collect()
                })?;
            handles.into_iter().try_for_each(|handle| self.flush(handle))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pcrs_are_selected_by_a_bitmap() {
        assert_eq!(selection(&[0_u8, 7]), [0, 0, 0, 1, 0, 0x0b, 3, 0b1000_0001, 0, 0]);
        assert_eq!(selection(&[8_u8, 23])[7..], [0, 1, 0b1000_0000]);
    }

    #[test]
    fn truncated_or_non_ecdsa_quotes_are_rejected() {
        let read = |response: &[u8]| read_quote(&mut Reader::new(response));
        let mut whole = vec![0, 0, 0, 0, 0, 3, 1, 2, 3, 0, 0x18, 0, 0x0b, 0, 2, 0x80, 1, 0, 1, 5];
        let quote = read(&whole).unwrap();
        assert_eq!(quote.quoted, [1, 2, 3]);
        assert_eq!(quote.signature, [0x30, 8, 2, 3, 0, 0x80, 1, 2, 1, 5]);
        for length in 0..whole.len() {
            assert!(read(&whole[..length]).is_none(), "{length}");
        }
        // RSASSA.
        whole[10] = 0x14;
        assert!(read(&whole).is_none());
    }
}
