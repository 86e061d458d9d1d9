//! `NTE_*` codes, and the mapping of the SDK's errors to them.

use casemate_sdk::{AttributeType, Refusal};

pub(crate) type Result<T = ()> = std::result::Result<T, Error>;

/// The `NTE_*` constants of `winerror.h`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub(crate) enum Nte {
    BadKey = 0x8009_0003,
    BadData = 0x8009_0005,
    BadSignature = 0x8009_0006,
    BadAlgId = 0x8009_0008,
    BadFlags = 0x8009_0009,
    BadType = 0x8009_000A,
    BadKeyState = 0x8009_000B,
    Exists = 0x8009_000F,
    Perm = 0x8009_0010,
    NotFound = 0x8009_0011,
    BadKeyset = 0x8009_0016,
    KeysetEntryBad = 0x8009_001A,
    ProviderDllFail = 0x8009_001D,
    Fail = 0x8009_0020,
    StorageFull = 0x8009_0023,
    InvalidHandle = 0x8009_0026,
    InvalidParameter = 0x8009_0027,
    BufferTooSmall = 0x8009_0028,
    NotSupported = 0x8009_0029,
    NoMoreItems = 0x8009_002A,
    InternalError = 0x8009_002D,
    DeviceNotReady = 0x8009_0030,
    IncorrectPassword = 0x8009_0033,
}

#[derive(Debug)]
pub(crate) struct Error {
    pub(crate) code: Nte,
    /// For the log, when the code alone would not tell an operator what to fix.
    pub(crate) cause: Option<String>,
}

impl Nte {
    pub(crate) fn because(self, cause: impl ToString) -> Error {
        Error { code: self, cause: Some(cause.to_string()) }
    }
}

pub(crate) fn ensure(condition: bool, otherwise: Nte) -> Result {
    if condition { Ok(()) } else { Err(otherwise.into()) }
}

impl From<Nte> for Error {
    fn from(code: Nte) -> Self {
        Self { code, cause: None }
    }
}

/// Local cryptography fails only on the key material of a blob.
impl From<casemate_crypto::Error> for Error {
    fn from(error: casemate_crypto::Error) -> Self {
        Nte::BadData.because(error)
    }
}

impl From<casemate_sdk::Error> for Error {
    #[expect(clippy::wildcard_enum_match_arm, reason = "CNG has no codes for the other errors")]
    fn from(error: casemate_sdk::Error) -> Self {
        use casemate_sdk::Error as Sdk;
        let code = match &error {
            Sdk::Config(_) | Sdk::Untrusted { .. } => Nte::ProviderDllFail,
            Sdk::Unavailable { .. } | Sdk::Timeout { .. } => Nte::DeviceNotReady,
            Sdk::AmbiguousLabel(_) => Nte::KeysetEntryBad,
            Sdk::Refused(refusal) => match refusal {
                // Routine results, which remote peers can provoke, are not logged.
                Refusal::SignatureInvalid | Refusal::SignatureLength => {
                    return Nte::BadSignature.into();
                }
                Refusal::EncryptedDataInvalid | Refusal::EncryptedDataLength => {
                    return Nte::BadData.into();
                }
                Refusal::ObjectNotFound | Refusal::KeyHandleInvalid => {
                    return Nte::BadKeyset.into();
                }
                Refusal::PasswordIncorrect
                | Refusal::PasswordLength
                | Refusal::UserNotFound
                | Refusal::UserNameInvalid
                | Refusal::MfaRequired
                | Refusal::UserLocked => Nte::IncorrectPassword,
                Refusal::KeyFunctionNotPermitted(usage)
                    if *usage == AttributeType::Sign.number() =>
                {
                    Nte::BadAlgId
                }
                Refusal::ClientCertificateRequired => Nte::ProviderDllFail,
                Refusal::LogInRequired
                | Refusal::PasswordRequired
                | Refusal::TicketInvalid
                | Refusal::ActionProhibited
                | Refusal::NotOwner
                | Refusal::RoleRefused
                | Refusal::KeyExpired
                | Refusal::QuorumRequired
                | Refusal::QuorumKeyConfined
                | Refusal::KeyFunctionNotPermitted(_)
                | Refusal::AttributeReadOnly(_)
                | Refusal::AttributeSensitive(_) => Nte::Perm,
                Refusal::MechanismInvalid(_)
                | Refusal::MechanismNotApproved(_)
                | Refusal::ParameterNotApproved(_)
                | Refusal::KeyNotApproved(_)
                | Refusal::CurveNotSupported
                | Refusal::KeySizeRange => Nte::NotSupported,
                Refusal::DataLength
                | Refusal::DataInvalid
                | Refusal::MechanismParameterInvalid(_) => Nte::InvalidParameter,
                Refusal::AttributeValueInvalid(_)
                | Refusal::KeyWeak
                | Refusal::PublicKeyInvalid => Nte::BadData,
                Refusal::SessionKeyVoid => Nte::BadKey,
                Refusal::ObjectLimit | Refusal::WritesRefusedDiskFull(_) => Nte::StorageFull,
                _ => Nte::Fail,
            },
            _ => Nte::Fail,
        };
        code.because(error)
    }
}
