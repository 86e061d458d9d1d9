//! The errors of sealing, and their exit codes.

use std::io;
use std::path::PathBuf;

use casemate_device_key::{Failure, FailureKind};
use casemate_platform::PlatformError;
use casemate_protocol::canonical::CanonicalError;
use casemate_protocol::identity::ClusterId;

/// Why the secrets cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SealingError {
    #[error("cannot read or write the HSM's secrets")]
    Io(#[from] io::Error),
    #[error(
        "module.sealed is corrupt: restore it, or the whole HSM, from a copy; nothing was changed"
    )]
    Damaged,
    #[error(
        "`sealing.provider` differs from the provider that sealed the HSM's secrets: restore it, and change it as `casemate setup reseal --help` shows"
    )]
    OtherProvider,
    #[error("the passphrase is wrong")]
    WrongPassphrase,
    #[error(
        "`sealing.file`: the passphrase file {path} cannot be read or is empty: name a file that holds the passphrase and that the daemon can read"
    )]
    NoPassphrase { path: PathBuf },
    #[error("systemd provided no credential `{0}`: seal one to the TPM and load it in the unit")]
    NoCredential(String),
    #[error("`sealing.device`: {0}")]
    Platform(PlatformError),
    #[error(
        "the HSM's secrets were not sealed by this image on this host: boot the earlier image and firmware, or replace the HSM; nothing was changed"
    )]
    OtherMeasurement,
    #[error(
        "the HSM's secrets are sealed for {0} but belong to another cluster, so this image did not write them: replace the HSM; nothing was changed"
    )]
    OtherCluster(ClusterId),
    #[error("PKCS#11 sealing: {0}; nothing was changed")]
    Device(Failure),
    #[error(
        "PKCS#11 sealing: the device key does not decrypt the HSM's secrets ({0}): name the key that sealed them, and change it as `casemate setup reseal --help` shows; nothing was changed"
    )]
    OtherDeviceKey(String),
    #[error("the secrets of a cluster under attested custody cannot leave the `measured` provider")]
    Attested,
    #[error("the data directory {0} holds no secrets to seal")]
    NothingSealed(PathBuf),
    #[error("`previous_sealing`: {0}")]
    Previous(Box<Self>),
}

impl SealingError {
    /// Whether a file is intact, but was sealed under another provider or key.
    pub(super) const fn is_other_key(&self) -> bool {
        matches!(
            self,
            Self::OtherProvider
                | Self::WrongPassphrase
                | Self::OtherMeasurement
                | Self::OtherDeviceKey(_)
        )
    }

    /// Returns the daemon's exit code. After 1, and only then, systemd tries again.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Previous(error) => error.exit_code(),
            Self::Io(_) | Self::Device(Failure { kind: FailureKind::Unavailable, .. }) => 1,
            Self::Damaged => 3,
            Self::OtherProvider
            | Self::WrongPassphrase
            | Self::NoPassphrase { .. }
            | Self::NoCredential(_)
            | Self::Platform(_)
            | Self::OtherMeasurement
            | Self::OtherCluster(_)
            | Self::Device(_)
            | Self::OtherDeviceKey(_)
            | Self::Attested
            | Self::NothingSealed(_) => 2,
        }
    }
}

impl From<Failure> for SealingError {
    fn from(failure: Failure) -> Self {
        Self::Device(failure)
    }
}

impl From<CanonicalError> for SealingError {
    fn from(_: CanonicalError) -> Self {
        Self::Damaged
    }
}
