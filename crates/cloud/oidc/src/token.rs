//! A JSON Web Token in compact form, whose signature has not been verified yet.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use casemate_aws_wire::{Result, validate};
use casemate_crypto::digest::{self, Digest};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::keys::{Algorithm, KeySet};
use crate::limits::{KEYS_TRIED, TOKEN_BYTES};
use crate::{Claims, invalid_token};

pub(crate) struct Token {
    algorithm: Algorithm,
    key_id: Option<String>,
    digest: Digest,
    signature: Zeroizing<Vec<u8>>,
    claims: Claims,
}

pub(crate) fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text).ok()
}

fn object(part: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(&decode(part)?).ok()
}

impl Token {
    /// Parses a token without verifying it. No error quotes the token, and any keys or URLs in its
    /// header are ignored.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        validate::length("webIdentityToken", text.len(), 4..=TOKEN_BYTES)?;

        // Clients send the token's file unchanged, so it may have a byte order mark or a final
        // newline.
        let text = text.trim_start_matches('\u{feff}').trim();
        let malformed = || invalid_token("The ID Token provided is not a valid JWT.");
        let (signed, signature) = text.rsplit_once('.').ok_or_else(malformed)?;
        let (header, claims) = signed.split_once('.').ok_or_else(malformed)?;
        let (Some(header), Some(claims), Some(signature)) =
            (object(header), object(claims), decode(signature))
        else {
            return Err(malformed());
        };

        if header.contains_key("crit") {
            return Err(invalid_token("The token needs an extension that is not supported."));
        }
        let member = |name| header.get(name).and_then(Value::as_str);
        let algorithm = member("alg").and_then(Algorithm::named).ok_or_else(|| {
            invalid_token(
                "The token must be signed with RS256, RS384, RS512, ES256, ES384 or ES512.",
            )
        })?;

        Ok(Self {
            algorithm,
            key_id: member("kid").map(Into::into),
            digest: digest::hash(algorithm.hash, signed.as_bytes()),
            signature: signature.into(),
            claims: Claims(claims),
        })
    }

    /// The unverified `iss` claim, which says which issuer's keys to verify the token with.
    pub(crate) fn issuer(&self) -> Result<&str> {
        self.claims.required("iss")
    }

    pub(crate) fn is_signed_by(&self, keys: &KeySet) -> bool {
        let mut candidates = keys.matching(self.algorithm, self.key_id.as_deref()).take(KEYS_TRIED);
        candidates.any(|key| key.verifies(self.algorithm, self.digest.as_ref(), &self.signature))
    }

    pub(crate) fn into_claims(self) -> Claims {
        self.claims
    }
}
