//! Request bodies, and the rules for their members. Unknown members are ignored.

use casemate_aws_wire::Blob;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cipher::{CIPHERTEXT_METADATA_BYTES_MAX, Sealed};
use crate::error::{invalid_ciphertext, unsupported};
use crate::{Error, Operation, Result, limits};

const AES_GCM: &str = "AES_GCM";
const SHA_256: &str = "SHA_256";

/// AWS's `requestMetadata`, with any members that AWS adds later.
pub type Metadata = serde_json::Map<String, Value>;

/// A decoded body, whose members are not yet checked.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    /// Who asked AWS KMS for what.
    pub request_metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption_algorithm: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    additional_authenticated_data: Option<Blob>,
    #[serde(skip_serializing_if = "Option::is_none")]
    plaintext: Option<Blob>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ciphertext_data_integrity_value_algorithm: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ciphertext: Option<Blob>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ciphertext_metadata: Option<Blob>,
    #[serde(skip_serializing_if = "Option::is_none")]
    initialization_vector: Option<Blob>,
    #[serde(skip_serializing_if = "Option::is_none")]
    authentication_tag: Option<Blob>,
}

/// A valid request.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "the names are those of the API")]
pub enum Call<'a> {
    Health,
    Metadata,
    Encrypt { plaintext: &'a [u8], aad: &'a [u8], integrity_value: bool },
    Decrypt { sealed: Sealed<'a>, aad: &'a [u8] },
}

impl Call<'_> {
    pub(crate) const fn operation(&self) -> Operation {
        match self {
            Self::Health => Operation::GetHealthStatus,
            Self::Metadata => Operation::GetKeyMetadata,
            Self::Encrypt { .. } => Operation::Encrypt,
            Self::Decrypt { .. } => Operation::Decrypt,
        }
    }
}

fn required<'a>(name: &str, member: Option<&'a Blob>) -> Result<&'a [u8]> {
    member
        .map(|blob| &**blob)
        .ok_or_else(|| Error::validation(format!("'{name}' is required.")))
}

fn bounded<'a>(name: &str, bytes: &'a [u8], bytes_max: usize) -> Result<&'a [u8]> {
    if bytes.len() > bytes_max {
        return Err(unsupported(format!("'{name}' is larger than {bytes_max} bytes.")));
    }
    Ok(bytes)
}

impl Request {
    pub(crate) fn new(call: Call<'_>, metadata: Metadata) -> Self {
        let blob = |bytes: &[u8]| Some(Blob::from(bytes.to_vec()));
        let plain = Self { request_metadata: Some(metadata), ..Self::default() };
        match call {
            Call::Health | Call::Metadata => plain,
            Call::Encrypt { plaintext, aad, integrity_value } => Self {
                encryption_algorithm: Some(AES_GCM.into()),
                additional_authenticated_data: blob(aad),
                plaintext: blob(plaintext),
                ciphertext_data_integrity_value_algorithm: integrity_value.then(|| SHA_256.into()),
                ..plain
            },
            Call::Decrypt { sealed, aad } => Self {
                encryption_algorithm: Some(AES_GCM.into()),
                additional_authenticated_data: blob(aad),
                ciphertext: blob(sealed.ciphertext),
                ciphertext_metadata: blob(sealed.metadata).filter(|it| !it.is_empty()),
                initialization_vector: blob(sealed.iv),
                authentication_tag: blob(sealed.tag),
                ..plain
            },
        }
    }

    /// Decodes a JSON body.
    pub fn parse(body: &[u8]) -> Result<Self> {
        // Serde would also read an array as the members in order, and quote a string in its error.
        if !body.trim_ascii_start().starts_with(b"{") {
            return Err(Error::validation("The body must be a JSON object."));
        }
        serde_json::from_slice(body).map_err(|error| {
            Error::validation(format!("The body is invalid: {:.200}", error.to_string()))
        })
    }

    /// Checks the members that an operation needs.
    pub fn check(&self, operation: Operation) -> Result<()> {
        self.call(operation).map(drop)
    }

    pub(crate) fn call(&self, operation: Operation) -> Result<Call<'_>> {
        self.check_metadata(operation)?;
        match operation {
            Operation::GetHealthStatus => Ok(Call::Health),
            Operation::GetKeyMetadata => Ok(Call::Metadata),
            Operation::Encrypt => self.encryption(),
            Operation::Decrypt => Ok(Call::Decrypt { aad: self.aad()?, sealed: self.sealed()? }),
        }
    }

    fn check_metadata(&self, operation: Operation) -> Result<()> {
        let names = ["kmsRequestId", "kmsOperation", "awsPrincipalArn", "kmsKeyArn"];
        let needed = match operation {
            Operation::GetHealthStatus => 2,
            Operation::GetKeyMetadata => 3,
            Operation::Encrypt | Operation::Decrypt => 4,
        };
        let text = |name: &str| self.request_metadata.as_ref()?.get(name)?.as_str();
        match names.into_iter().take(needed).find(|name| text(name).is_none()) {
            Some(name) => Err(Error::validation(format!("'requestMetadata.{name}' is required."))),
            None => Ok(()),
        }
    }

    fn aad(&self) -> Result<&[u8]> {
        if self.encryption_algorithm.as_deref() != Some(AES_GCM) {
            return Err(Error::validation("'encryptionAlgorithm' must be AES_GCM."));
        }
        let aad = self.additional_authenticated_data.as_deref().unwrap_or_default();
        bounded("additionalAuthenticatedData", aad, limits::AAD_BYTES)
    }

    fn encryption(&self) -> Result<Call<'_>> {
        let algorithm = self.ciphertext_data_integrity_value_algorithm.as_deref();
        if algorithm.is_some_and(|algorithm| algorithm != SHA_256) {
            let message = "'ciphertextDataIntegrityValueAlgorithm' must be SHA_256.";
            return Err(Error::validation(message));
        }
        let plaintext = required("plaintext", self.plaintext.as_ref())?;
        let plaintext = bounded("plaintext", plaintext, limits::DATA_BYTES)?;
        Ok(Call::Encrypt { plaintext, aad: self.aad()?, integrity_value: algorithm.is_some() })
    }

    fn sealed(&self) -> Result<Sealed<'_>> {
        let ciphertext = required("ciphertext", self.ciphertext.as_ref())?;
        let sealed = Sealed {
            metadata: self.ciphertext_metadata.as_deref().unwrap_or_default(),
            iv: required("initializationVector", self.initialization_vector.as_ref())?,
            ciphertext: bounded("ciphertext", ciphertext, limits::DATA_BYTES)?,
            tag: required("authenticationTag", self.authentication_tag.as_ref())?,
        };
        if sealed.metadata.len() > CIPHERTEXT_METADATA_BYTES_MAX {
            return Err(Error::validation("'ciphertextMetadata' is larger than 20 bytes."));
        }
        if !sealed.has_valid_lengths() {
            return Err(invalid_ciphertext("The IV must have 12 or 16 bytes, and the tag 16."));
        }
        Ok(sealed)
    }
}
