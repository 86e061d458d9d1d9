//! Checks a proxy's replies. Unknown members are ignored.

use casemate_aws_wire::Blob;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::Failure;
use crate::Sealed;
use crate::cipher::{Decrypted, Encrypted};

/// A response's status and body.
pub type Reply<'a> = (u16, &'a [u8]);

type Result<T> = std::result::Result<T, Failure>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Refusal {
    error_name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Health {
    ekm_fleet_details: Vec<KeyManager>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct KeyManager {
    health_status: HealthStatus,
}

#[derive(PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum HealthStatus {
    Active,
    Degraded,
    Unavailable,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct KeyMetadata {
    key_spec: String,
    key_usage: Vec<String>,
    key_status: String,
}

fn require(condition: bool, failure: Failure) -> Result<()> {
    if condition { Ok(()) } else { Err(failure) }
}

fn refusal(body: &[u8]) -> Failure {
    let name = serde_json::from_slice(body).map(|it: Refusal| it.error_name).unwrap_or_default();
    match name.as_str() {
        "AccessDeniedException" => Failure::AccessDenied,
        "AuthenticationFailedException" => Failure::AuthenticationFailed,
        "DependencyTimeoutException" => Failure::TimedOut,
        "InternalException" => Failure::Internal,
        "InvalidCiphertextException" => Failure::InvalidCiphertext,
        "InvalidKeyUsageException" => Failure::KeyUsage,
        "InvalidStateException" => Failure::Disabled,
        "InvalidUriPathException" => Failure::InvalidUriPath,
        "KeyNotFoundException" => Failure::KeyNotFound,
        "ThrottlingException" => Failure::Throttled,
        "UnsupportedOperationException" | "ValidationException" => Failure::Rejected,
        _ => Failure::Malformed("its status is not 200, and it names no error of the XKS API"),
    }
}

fn read<T: DeserializeOwned>((status, body): Reply<'_>) -> Result<T> {
    match status {
        200 => serde_json::from_slice(body)
            .or(Err(Failure::Malformed("it is not the JSON that the XKS API specifies"))),
        300..400 => Err(Failure::Malformed("it is a redirect, which is not followed")),
        _ => Err(refusal(body)),
    }
}

/// Passes if a key manager can serve requests.
pub fn health(reply: Reply<'_>) -> Result<()> {
    let fleet = read::<Health>(reply)?.ekm_fleet_details;
    require(!fleet.is_empty(), Failure::Malformed("it lists no key manager"))?;
    let serves = |it: &KeyManager| it.health_status != HealthStatus::Unavailable;
    require(fleet.iter().any(serves), Failure::Unavailable)
}

/// Passes if the key can be the outer key of a KMS key.
pub fn metadata(reply: Reply<'_>) -> Result<()> {
    let KeyMetadata { key_spec, key_usage, key_status } = read(reply)?;
    let permits = |usage: &str| key_usage.iter().any(|it| it == usage);
    require(key_spec == "AES_256", Failure::KeySpec)?;
    require(permits("ENCRYPT") && permits("DECRYPT"), Failure::KeyUsage)?;
    require(key_status == "ENABLED", Failure::Disabled)
}

/// Returns the [stored form](Sealed::encode). The request must have asked for an integrity value.
pub fn encryption(reply: Reply<'_>, plaintext: &[u8], aad: &[u8]) -> Result<Vec<u8>> {
    let encrypted: Encrypted = read(reply)?;
    let (sealed, value) = (encrypted.sealed(), encrypted.ciphertext_data_integrity_value.as_ref());
    let lengths = Failure::Malformed("its IV, tag or metadata has a wrong length");
    let stored = sealed.encode().ok_or(lengths)?;
    require(
        sealed.ciphertext.len() == plaintext.len(),
        Failure::Malformed("its ciphertext has a wrong length"),
    )?;
    require(sealed.ciphertext != plaintext, Failure::Malformed("its ciphertext is not encrypted"))?;
    require(
        value.is_some_and(|value| **value == *sealed.integrity_value(aad)),
        Failure::Malformed("its integrity value is missing or wrong"),
    )?;
    Ok(stored)
}

/// Returns the plaintext, which the caller must still authenticate.
pub fn decryption(reply: Reply<'_>, sealed: Sealed<'_>) -> Result<Blob> {
    let Decrypted { plaintext } = read(reply)?;
    let fits = plaintext.len() == sealed.ciphertext.len();
    require(fits, Failure::Malformed("its plaintext has a wrong length")).map(|()| plaintext)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values are from appendix C of AWS's specification.
    const EXAMPLE: &[u8] = br#"{
        "authenticationTag": "vBxN2ncH1oEkR8WVXpmyYQ==",
        "ciphertext": "ghxkK1txeDNn3q8Y",
        "ciphertextDataIntegrityValue": "qHA/ImC9h5HsLRXqCyPmWgYx7tzyoTplzILbP0fPXsc=",
        "ciphertextMetadata": "a2V5X3ZlcnNpb249MQ==",
        "initializationVector": "HMrlRw85cAJUd5Ax"
    }"#;
    const AAD: &[u8] = b"project=nile,department=marketing";

    #[test]
    fn the_published_example_is_accepted_and_stored_whole() {
        let stored = encryption((200, EXAMPLE), b"Hello World!", AAD).unwrap();
        assert!(stored.starts_with(b"\x02\x0dkey_version=1\x0c\x1c\xca"));
        assert_eq!(stored.len(), 3 + 13 + 12 + 12 + 16);
        assert_eq!(Sealed::parse(&stored).unwrap().encode().unwrap(), stored);
    }

    #[test]
    fn no_changed_byte_of_a_reply_changes_what_is_stored() {
        let stored = encryption((200, EXAMPLE), b"Hello World!", AAD).unwrap();
        for (index, bit) in (0..EXAMPLE.len()).flat_map(|it| (0..8).map(move |bit| (it, bit))) {
            let mut body = EXAMPLE.to_vec();
            body[index] ^= 1 << bit;
            let result = encryption((200, &body), b"Hello World!", AAD);
            assert!(result.ok().is_none_or(|it| it == stored), "{index} {bit}");
        }
        assert!(encryption((200, EXAMPLE), b"Hello World!", b"other").is_err());
        assert!(encryption((201, EXAMPLE), b"Hello World!", AAD).is_err());
    }
}
