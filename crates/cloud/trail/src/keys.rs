//! The keys that sign digests.

use std::collections::BTreeMap;
use std::time::Duration;

use casemate_aws_wire::{Blob, Timestamp, UnixMillis};
use casemate_crypto::digest::{Hash, sha256};
use casemate_crypto::rsa;
use casemate_database::Database;
use der::asn1::UintRef;
use der::{Decode as _, Encode as _};
use serde::Deserialize;
use serde_json::Value;

use crate::records::PublicKey;
use crate::{Fault, Result};

/// How far the clocks of two front ends may differ when one replaces the other's key.
const SKEW: Duration = Duration::from_mins(5);

/// The holder of the private key that signs digests. All methods block.
pub trait Signer: Send + Sync {
    /// Returns the `SubjectPublicKeyInfo` of the RSA key.
    fn public_key(&self) -> Result<Vec<u8>>;

    /// Signs with PKCS #1 v1.5 and SHA-256.
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>>;

    /// Returns the current time, or fails if other clocks do not confirm it.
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

/// The public keys that are trusted to have signed digests, by fingerprint.
pub struct PublicKeys(BTreeMap<String, Known>);

struct Known {
    key: rsa::PublicKey,
    /// When the next key came into use.
    replaced: Option<UnixMillis>,
}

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
    /// Version 1 of the AWS CLI prints seconds, and version 2 prints ISO 8601.
    validity_start_time: Option<Value>,
}

impl Listed {
    fn into_key(self) -> Result<PublicKey> {
        let created = match self.validity_start_time {
            None => Some(Timestamp(UnixMillis::EPOCH)),
            Some(Value::String(text)) => Timestamp::parse(&text),
            Some(seconds) => serde_json::from_value(seconds).ok(),
        };
        let created = created.ok_or("a `ValidityStartTime` is not a time")?.0;
        Ok(PublicKey { fingerprint: self.fingerprint, pkcs1: self.value, created })
    }
}

impl PublicKeys {
    /// Loads every key that the installation has used.
    pub async fn load(database: &Database) -> Result<Self> {
        Self::new(&database.all().await?)
    }

    /// Reads the JSON that `aws cloudtrail list-public-keys` prints.
    pub fn parse(json: &str) -> Result<Self> {
        let listing: Listing = serde_json::from_str(json).map_err(|error| {
            format!("this is not the JSON of `aws cloudtrail list-public-keys`: {error}")
        })?;
        if listing.public_key_list.is_empty() {
            return Err("it lists no key".into());
        }
        let keys = listing.public_key_list.into_iter().map(Listed::into_key);
        Self::new(&keys.collect::<Result<Vec<_>>>()?)
    }

    fn new(keys: &[PublicKey]) -> Result<Self> {
        let decode = |pkcs1: &[u8]| {
            let [modulus, exponent] = Vec::<UintRef<'_>>::from_der(pkcs1).ok()?[..] else {
                return None;
            };
            rsa::PublicKey::new(modulus.as_bytes(), exponent.as_bytes()).ok()
        };

        let entry = |PublicKey { fingerprint, pkcs1, created }: &PublicKey| {
            let invalid = || format!("the key {fingerprint:?} is not an RSA public key");
            let replaced = keys.iter().map(|it| it.created).filter(|it| it > created).min();
            Ok((fingerprint.clone(), Known { key: decode(pkcs1).ok_or_else(invalid)?, replaced }))
        };
        keys.iter().map(entry).collect::<Result<_>>().map(Self)
    }

    /// Whether no other key came into use after this one.
    pub(crate) fn is_newest(&self, fingerprint: &str) -> bool {
        self.0.get(fingerprint).is_some_and(|known| known.replaced.is_none())
    }

    /// Verifies the signature of a digest that ends at `end`. A replaced key may have been stolen,
    /// so it is not accepted for a digest that ends after the replacement.
    pub(crate) fn verify(
        &self,
        fingerprint: &str,
        message: &str,
        signature: &[u8],
        end: UnixMillis,
    ) -> std::result::Result<(), Fault> {
        let Known { key, replaced } = self.0.get(fingerprint).ok_or(Fault::UnknownKey)?;
        let verified = key.verify_pkcs1(Hash::Sha256, &sha256(&[message.as_bytes()]), signature);
        verified.ok().ok_or(Fault::Unsigned)?;

        let is_late = replaced.is_some_and(|replaced| end > replaced + SKEW);
        if is_late { Err(Fault::ReplacedKey) } else { Ok(()) }
    }
}
