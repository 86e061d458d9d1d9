//! The keys that sign digests.

use std::collections::BTreeMap;

use casemate_aws_wire::{Blob, Timestamp};
use casemate_crypto::digest::{Hash, sha256};
use casemate_crypto::rsa;
use casemate_database::Database;
use der::asn1::UintRef;
use der::{Decode as _, Encode as _};
use serde::Deserialize;

use crate::Result;
use crate::records::PublicKey;

/// Holds the private key. Its methods block.
pub trait Signer: Send + Sync {
    /// The `SubjectPublicKeyInfo` of an RSA key.
    fn public_key(&self) -> Result<Vec<u8>>;

    /// Signs with PKCS #1 v1.5 and SHA-256.
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>>;

    /// The present time, if it can be trusted.
    fn time(&self) -> Result<Timestamp>;
}

impl PublicKey {
    pub(crate) fn from_spki(spki: &[u8], created: Timestamp) -> Result<Self> {
        let (modulus, exponent) = rsa::PublicKey::numbers_from_spki(spki)?;
        let encode = || vec![UintRef::new(&modulus)?, UintRef::new(&exponent)?].to_der();
        let pkcs1 = encode().map_err(|error| error.to_string())?;
        let fingerprint = hex::encode(&sha256(&[&pkcs1])[..16]);
        Ok(Self { fingerprint, pkcs1: pkcs1.into(), created: created.0 })
    }
}

/// The keys whose digests count, by fingerprint.
pub struct PublicKeys(BTreeMap<String, rsa::PublicKey>);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listing {
    public_key_list: Vec<Listed>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    fingerprint: String,
    value: Blob,
}

impl PublicKeys {
    /// Every key that the installation has used.
    pub async fn load(database: &Database) -> Result<Self> {
        let keys = database.all::<PublicKey>().await?;
        Self::new(keys.into_iter().map(|key| (key.fingerprint, key.pkcs1)))
    }

    /// Reads the JSON that `aws cloudtrail list-public-keys` prints.
    pub fn parse(json: &str) -> Result<Self> {
        let listing: Listing = serde_json::from_str(json).map_err(|error| {
            format!("this is not the JSON of `aws cloudtrail list-public-keys`: {error}")
        })?;
        if listing.public_key_list.is_empty() {
            return Err("it lists no key".into());
        }
        Self::new(listing.public_key_list.into_iter().map(|key| (key.fingerprint, key.value)))
    }

    fn new(keys: impl Iterator<Item = (String, Blob)>) -> Result<Self> {
        let decode = |pkcs1: &[u8]| {
            let [modulus, exponent] = Vec::<UintRef<'_>>::from_der(pkcs1).ok()?[..] else {
                return None;
            };
            rsa::PublicKey::new(modulus.as_bytes(), exponent.as_bytes()).ok()
        };
        let entry = |(fingerprint, pkcs1): (String, Blob)| match decode(&pkcs1) {
            Some(key) => Ok((fingerprint, key)),
            None => Err(format!("the key {fingerprint:?} is not an RSA public key").into()),
        };
        keys.map(entry).collect::<Result<_>>().map(Self)
    }

    /// `None` if no key has this fingerprint.
    pub(crate) fn verify(
        &self,
        fingerprint: &str,
        message: &str,
        signature: &[u8],
    ) -> Option<bool> {
        let key = self.0.get(fingerprint)?;
        Some(key.verify_pkcs1(Hash::Sha256, &sha256(&[message.as_bytes()]), signature).is_ok())
    }
}
