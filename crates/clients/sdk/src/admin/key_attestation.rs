//! Signed statements that a key was generated in the cluster and was never extractable.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use casemate_client::{Trust, cluster_key};
use casemate_crypto::{Hash, verify_spki};
use casemate_protocol::messages::{self, Answer, Ask, AttestKey};
use serde_json::{Value, json};

use super::bundle;
use super::error::AdminError;
use crate::{Client, Object};

/// An attestation, not yet verified.
#[derive(Clone, Debug)]
pub struct KeyAttestation(messages::KeyAttestation);

impl Client {
    /// Has the cluster attest a key. `nonce` is the verifier's challenge, and may be empty.
    ///
    /// # Errors
    /// [`crate::Refusal::KeyNotAttestable`] for a key that was imported, derived from a key or a password, or has ever been extractable.
    pub fn attest(&self, key: &Object, nonce: &[u8]) -> crate::Result<KeyAttestation> {
        let request = AttestKey { key: Some(key.to_wire()), nonce: nonce.to_vec() };
        match self.call(Ask::AttestKey(request))? {
            Answer::KeyAttestation(attestation) => Ok(KeyAttestation(attestation)),
            _ => Err(crate::Error::UnexpectedReply),
        }
    }
}

impl KeyAttestation {
    /// Encodes the attestation as a JSON document.
    ///
    /// # Errors
    /// If the HSM sent malformed certificates.
    pub fn to_json(&self) -> Result<String, AdminError> {
        let document = json!({
            "statement": self.0.statement,
            "signature": BASE64.encode(&self.0.signature),
            "certificates": bundle::to_pem(&self.0.certificates)?,
        });
        Ok(format!("{document:#}\n"))
    }

    /// Reads what [`Self::to_json`] wrote.
    ///
    /// # Errors
    /// If the text is no attestation.
    pub fn from_json(text: &str) -> Result<Self, AdminError> {
        let document: Value = serde_json::from_str(text)
            .map_err(|error| invalid(&format!("not a key attestation: {error}")))?;
        let field = |name: &str| document.get(name).and_then(Value::as_str);
        let malformed =
            |name| invalid(&format!("not a key attestation: `{name}` is missing or malformed"));
        let signature = field("signature").and_then(|text| BASE64.decode(text).ok());
        let certificates = field("certificates").and_then(bundle::from_pem);
        Ok(Self(messages::KeyAttestation {
            statement: field("statement").ok_or_else(|| malformed("statement"))?.to_owned(),
            signature: signature.ok_or_else(|| malformed("signature"))?,
            certificates: certificates.ok_or_else(|| malformed("certificates"))?,
        }))
    }

    /// Verifies the signature offline, as of the time at which it was made, and returns the attested facts.
    ///
    /// # Errors
    /// If the statement was modified, or was not signed by the trusted cluster.
    pub fn verify(&self, trust: &Trust) -> Result<Vec<(&str, &str)>, AdminError> {
        let messages::KeyAttestation { statement, signature, certificates } = &self.0;
        let body = statement.strip_prefix(messages::KeyAttestation::HEADING).unwrap_or_default();
        let facts: Vec<_> = body.lines().filter_map(|line| line.split_once(": ")).collect();
        let time =
            facts.iter().find(|(name, _)| *name == "time-ms").and_then(|it| it.1.parse().ok());
        let time = time.ok_or_else(|| invalid("the statement is not a key attestation"))?;
        let key = cluster_key(trust, certificates, Duration::from_millis(time))
            .map_err(|cause| invalid(&format!("not signed by {}: {cause}", trust.cluster)))?;
        verify_spki(&key, Hash::Sha256, statement.as_bytes(), signature)
            .map_err(|_error| invalid("invalid signature: the attestation was modified"))?;
        Ok(facts)
    }

    /// Whether release 0.3 made it for a secret key. That release also attested keys that were derived
    /// from a password, and repeated a check value that the key's creator chose.
    #[must_use]
    pub fn is_inconclusive(&self) -> bool {
        let has = |start| self.0.statement.lines().any(|line| line.starts_with(start));
        has("class: secret-key") && !has("key-gen-mechanism: ")
    }
}

fn invalid(cause: &str) -> AdminError {
    AdminError::Invalid(cause.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_secret_key_without_its_mechanism_is_inconclusive() {
        for (statement, inconclusive) in [
            ("label: key-gen-mechanism: x\nclass: secret-key\n", true),
            ("class: secret-key\nkey-gen-mechanism: CKM_AES_KEY_GEN\n", false),
            ("label: class: secret-key\nclass: private-key\n", false),
        ] {
            let wire =
                messages::KeyAttestation { statement: statement.into(), ..Default::default() };
            assert_eq!(KeyAttestation(wire).is_inconclusive(), inconclusive, "{statement}");
        }
    }
}
