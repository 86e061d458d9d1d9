//! AES-GCM in the HSM. The layout of the AAD is a stored format: AWS keeps the ciphertexts.

use casemate_aws_wire::Blob;
use casemate_crypto::{constant_time_eq, digest};
use casemate_sdk::{AsyncClient, Buffer, Mechanism, Refusal, Result, SecretKey};
use serde::Serialize;

pub(crate) const TAG_BYTES: usize = 16;
pub(crate) const CIPHERTEXT_METADATA_BYTES_MAX: usize = 20;

/// What AWS stores of an encryption.
#[derive(Clone, Copy)]
pub(crate) struct Sealed<'a> {
    /// This version writes none.
    pub(crate) metadata: &'a [u8],
    pub(crate) iv: &'a [u8],
    pub(crate) ciphertext: &'a [u8],
    pub(crate) tag: &'a [u8],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Encrypted {
    ciphertext: Blob,
    initialization_vector: Blob,
    authentication_tag: Blob,
    #[serde(skip_serializing_if = "Option::is_none")]
    ciphertext_data_integrity_value: Option<Blob>,
}

#[derive(Serialize)]
pub(crate) struct Decrypted {
    plaintext: Blob,
}

impl Sealed<'_> {
    fn integrity_value(&self, aad: &[u8]) -> Vec<u8> {
        digest::sha256(&[aad, self.metadata, self.iv, self.ciphertext, self.tag]).to_vec()
    }
}

/// Each part follows its length, so that no bytes can move from one to the other.
fn framed(aad: &[u8], metadata: &[u8]) -> Result<Vec<u8>> {
    let (Ok(aad_len), Ok(metadata_len)) = (u16::try_from(aad.len()), u8::try_from(metadata.len()))
    else {
        return Err(Refusal::DataLength.into());
    };
    Ok([&aad_len.to_be_bytes(), aad, &[metadata_len], metadata].concat())
}

/// An integrity value promises that the result decrypts, so it is computed first and then proven.
pub(crate) async fn encrypt(
    client: &AsyncClient,
    key: &SecretKey,
    plaintext: &[u8],
    aad: &[u8],
    integrity_value: bool,
) -> Result<Encrypted> {
    let output = client.encrypt(key, Mechanism::aes_gcm(&framed(aad, &[])?), plaintext).await?;
    let (Some(iv), Some((ciphertext, tag))) =
        (&output.iv, output.data.split_last_chunk::<TAG_BYTES>())
    else {
        return Err(casemate_sdk::Error::UnexpectedReply);
    };
    let sealed = Sealed { metadata: &[], iv, ciphertext, tag };
    let value = integrity_value.then(|| sealed.integrity_value(aad));
    if integrity_value {
        match open(client, key, sealed, aad).await {
            Ok(opened) if constant_time_eq(&opened, plaintext) => {}
            Err(error) if error.refusal() != Some(Refusal::EncryptedDataInvalid) => {
                return Err(error);
            }
            _ => return Err(Refusal::Internal.into()),
        }
    }
    Ok(Encrypted {
        ciphertext: ciphertext.to_vec().into(),
        initialization_vector: iv.to_vec().into(),
        authentication_tag: tag.to_vec().into(),
        ciphertext_data_integrity_value: value.map(Blob::from),
    })
}

pub(crate) async fn decrypt(
    client: &AsyncClient,
    key: &SecretKey,
    sealed: Sealed<'_>,
    aad: &[u8],
) -> Result<Decrypted> {
    Ok(Decrypted { plaintext: open(client, key, sealed, aad).await?.to_vec().into() })
}

async fn open(
    client: &AsyncClient,
    key: &SecretKey,
    sealed: Sealed<'_>,
    aad: &[u8],
) -> Result<Buffer> {
    let mechanism = Mechanism::aes_gcm_with_iv(sealed.iv, &framed(aad, sealed.metadata)?);
    client.decrypt(key, mechanism, [sealed.ciphertext, sealed.tag].concat()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn base64(text: &str) -> Blob {
        serde_json::from_value(text.into()).unwrap()
    }

    /// The values are from appendix C of AWS's specification.
    #[test]
    fn the_integrity_value_matches_the_published_example() {
        let sealed = Sealed {
            metadata: b"key_version=1",
            iv: &base64("HMrlRw85cAJUd5Ax"),
            ciphertext: &base64("ghxkK1txeDNn3q8Y"),
            tag: &base64("vBxN2ncH1oEkR8WVXpmyYQ=="),
        };
        let value = sealed.integrity_value(b"project=nile,department=marketing");
        assert_eq!(value, *base64("qHA/ImC9h5HsLRXqCyPmWgYx7tzyoTplzILbP0fPXsc="));
    }

    #[test]
    fn the_parts_of_the_aad_are_delimited() {
        assert_eq!(framed(b"ab", b"c").unwrap(), b"\0\x02ab\x01c");
        assert_eq!(framed(b"", b"").unwrap(), [0; 3]);
    }
}
