//! AES-GCM in the HSM. The layout of the AAD is a stored format: AWS keeps the ciphertexts.

use casemate_aws_wire::Blob;
use casemate_crypto::{constant_time_eq, digest};
use casemate_sdk::{AsyncClient, Buffer, Mechanism, Refusal, Result, SecretKey};
use serde::{Deserialize, Serialize};

pub(crate) const TAG_BYTES: usize = 16;
pub(crate) const CIPHERTEXT_METADATA_BYTES_MAX: usize = 20;
/// In its place, the ciphertext of an ordinary KMS key has 1.
const STORED_FORM: u8 = 2;

/// What KMS stores of an encryption.
#[derive(Clone, Copy)]
pub struct Sealed<'a> {
    /// Casemate's proxy writes none.
    pub(crate) metadata: &'a [u8],
    pub(crate) iv: &'a [u8],
    pub(crate) ciphertext: &'a [u8],
    pub(crate) tag: &'a [u8],
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Encrypted {
    ciphertext: Blob,
    #[serde(skip_serializing_if = "Option::is_none")]
    ciphertext_metadata: Option<Blob>,
    initialization_vector: Blob,
    authentication_tag: Blob,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ciphertext_data_integrity_value: Option<Blob>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Decrypted {
    pub(crate) plaintext: Blob,
}

impl Encrypted {
    pub(crate) fn sealed(&self) -> Sealed<'_> {
        Sealed {
            metadata: self.ciphertext_metadata.as_deref().unwrap_or_default(),
            iv: &self.initialization_vector,
            ciphertext: &self.ciphertext,
            tag: &self.authentication_tag,
        }
    }
}

impl<'a> Sealed<'a> {
    pub(crate) fn integrity_value(&self, aad: &[u8]) -> Vec<u8> {
        digest::sha256(&[aad, self.metadata, self.iv, self.ciphertext, self.tag]).to_vec()
    }

    pub(crate) fn has_valid_lengths(&self) -> bool {
        self.metadata.len() <= CIPHERTEXT_METADATA_BYTES_MAX
            && [12, 16].contains(&self.iv.len())
            && self.tag.len() == TAG_BYTES
    }

    /// The form inside a KMS ciphertext, which customers store indefinitely. `None` if the API
    /// does not allow the length of a part.
    ///
    /// ```text
    /// 0x02 ‖ length (1) ‖ metadata ‖ length (1) ‖ IV ‖ ciphertext ‖ tag (16)
    /// ```
    #[must_use]
    pub fn encode(&self) -> Option<Vec<u8>> {
        let Self { metadata, iv, ciphertext, tag } = *self;
        let length = |part: &[u8]| u8::try_from(part.len()).ok();
        let (start, iv_length) = ([STORED_FORM, length(metadata)?], [length(iv)?]);
        self.has_valid_lengths()
            .then(|| [&start[..], metadata, &iv_length, iv, ciphertext, tag].concat())
    }

    /// Reads what [`Self::encode`] wrote.
    #[must_use]
    pub fn parse(stored: &'a [u8]) -> Option<Self> {
        let part = |bytes: &'a [u8]| {
            let (length, rest) = bytes.split_first()?;
            rest.split_at_checked(usize::from(*length))
        };
        let (metadata, rest) = part(stored.strip_prefix(&[STORED_FORM])?)?;
        let (iv, rest) = part(rest)?;
        let (ciphertext, tag) = rest.split_last_chunk::<TAG_BYTES>()?;
        Some(Self { metadata, iv, ciphertext, tag }).filter(Self::has_valid_lengths)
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
        ciphertext_metadata: None,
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
