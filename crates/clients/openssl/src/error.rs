//! Why an operation failed, as OpenSSL's error stack shows it.

use std::ffi::CStr;

use casemate_device_key::UriError;
use casemate_sdk::{ConfigError, Refusal};

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(
        "no configured cluster has the token, serial number and slot that the key's URI names: correct the URI, or write its reference again"
    )]
    NoCluster,
    #[error("the key file is a reference: {0}")]
    Unreachable(String),
    #[error("set {0} to user:password, or to file:PATH of a file that holds it")]
    NoPin(&'static str),
    #[error("a PIN has the form user:password")]
    PinForm,
    #[error("cannot read the PIN: {0}")]
    PinFile(casemate_keyfile::Error),
    #[error(
        "`openssl` has already read this -passin, so a new key needs pass:, env: or a regular file"
    )]
    PinConsumed,
    #[error("{user} cannot log in: {cause}")]
    Login { user: String, cause: Refusal },
    #[error(transparent)]
    Uri(#[from] UriError),
    #[error(
        "the reference file is corrupt: see `casemate key generate-file --help` to write it again"
    )]
    CorruptReference,
    #[error("the user {user} has no such key: {key}")]
    NoKey { user: String, key: String },
    #[error("several keys match, so name the key by a unique label or ID: {0}")]
    AmbiguousKey(String),
    #[error("a private key with this label and ID exists already")]
    KeyExists,
    #[error("the key has no private half")]
    PublicOnly,
    #[error(
        "the private key cannot leave the HSM, and this format cannot hold a reference to it: use a PEM file, as `openssl pkey` writes it"
    )]
    NotExtractable,
    #[error("{0} is not supported with a key in the HSM")]
    Unsupported(String),
    #[error("{0}")]
    Argument(&'static str),
    #[error("the signature does not match")]
    Signature,
    #[error(transparent)]
    Hsm(#[from] casemate_sdk::Error),
    #[error(transparent)]
    Crypto(#[from] casemate_crypto::Error),
    #[error("cannot encode the key: {0}")]
    Der(#[from] der::Error),
    #[error("{0}")]
    System(#[from] std::io::Error),
    #[error("the library has panicked: see its log")]
    Panic,
}

/// The text of each [`Error::reason`], from 1.
pub(crate) const REASONS: [&CStr; 7] = [
    c"no usable configuration",
    c"login failed",
    c"key not found",
    c"invalid argument",
    c"bad signature",
    c"the HSM failed or refused",
    c"internal error",
];

impl Error {
    pub(crate) fn unsupported(what: impl Into<String>) -> Self {
        Self::Unsupported(what.into())
    }

    /// The reason code in OpenSSL's error stack.
    pub(crate) const fn reason(&self) -> u32 {
        match self {
            Self::Config(_) | Self::NoCluster | Self::Unreachable(_) => 1,
            Self::NoPin(_) | Self::PinForm | Self::PinFile(_) | Self::Login { .. } => 2,
            Self::PinConsumed => 2,
            Self::Uri(_) | Self::CorruptReference | Self::NoKey { .. } | Self::AmbiguousKey(_) => 3,
            Self::KeyExists | Self::PublicOnly | Self::Unsupported(_) | Self::Argument(_) => 4,
            Self::NotExtractable | Self::Crypto(_) => 4,
            Self::Signature => 5,
            Self::Hsm(_) => 6,
            Self::Der(_) | Self::System(_) | Self::Panic => 7,
        }
    }
}
