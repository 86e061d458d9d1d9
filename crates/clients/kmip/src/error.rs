//! Failures as KMIP reports them, and the one mapping of the SDK's errors.

use std::fmt;

use casemate_sdk::Refusal;

pub(crate) type Result<T, E = Failure> = std::result::Result<T, E>;

macro_rules! reasons {
    ($($name:ident = $number:literal,)*) => {
        /// A Result Reason.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Reason {
            $($name = $number,)*
        }

        impl Reason {
            pub(crate) const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }
        }
    };
}

reasons! {
    ItemNotFound = 0x01,
    ResponseTooLarge = 0x02,
    AuthenticationNotSuccessful = 0x03,
    InvalidMessage = 0x04,
    OperationNotSupported = 0x05,
    InvalidField = 0x07,
    FeatureNotSupported = 0x08,
    CryptographicFailure = 0x0a,
    IllegalOperation = 0x0b,
    PermissionDenied = 0x0c,
    KeyFormatTypeNotSupported = 0x10,
    KeyCompressionTypeNotSupported = 0x11,
    EncodingOptionError = 0x12,
    Sensitive = 0x16,
    NotExtractable = 0x17,
    GeneralFailure = 0x100,
}

/// A Result Reason that KMIP 2 split off from one of the older ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detail {
    MultiValuedAttribute = 0x1e,
    AttributeInstanceNotFound = 0x20,
    AttributeNotFound = 0x21,
    AttributeReadOnly = 0x22,
    AttributeSingleValued = 0x23,
    IncompatibleUsageMask = 0x29,
    NonUniqueName = 0x35,
    ObjectNotFound = 0x37,
    WrongKeyLifecycleState = 0x43,
    ProtectionStorageUnavailable = 0x44,
}

/// Why an operation failed. The message holds no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) reason: Reason,
    pub(crate) detail: Option<Detail>,
    pub(crate) message: String,
    pub(crate) login_lost: bool,
}

impl Failure {
    pub(crate) fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, detail: None, message: message.into(), login_lost: false }
    }

    pub(crate) fn detailed(self, detail: Detail) -> Self {
        Self { detail: Some(detail), ..self }
    }

    pub(crate) fn invalid_message(message: impl Into<String>) -> Self {
        Self::new(Reason::InvalidMessage, message)
    }

    pub(crate) fn invalid_field(message: impl Into<String>) -> Self {
        Self::new(Reason::InvalidField, message)
    }

    pub(crate) fn unsupported(feature: &str) -> Self {
        Self::new(Reason::FeatureNotSupported, format!("{feature} is not supported"))
    }

    pub(crate) fn denied(message: impl Into<String>) -> Self {
        Self::new(Reason::PermissionDenied, message)
    }

    /// Also for another user's object, so that its existence stays unknown.
    pub(crate) fn no_object() -> Self {
        Self::new(Reason::ItemNotFound, "no object has this Unique Identifier")
            .detailed(Detail::ObjectNotFound)
    }
}

impl From<casemate_sdk::Error> for Failure {
    fn from(error: casemate_sdk::Error) -> Self {
        let refusal = error.refusal();
        let reason = match refusal {
            Some(Refusal::ObjectNotFound | Refusal::KeyHandleInvalid) => return Self::no_object(),
            Some(
                Refusal::AttributeSensitive(_)
                | Refusal::ActionProhibited
                | Refusal::RoleRefused
                | Refusal::KeyFunctionNotPermitted(_)
                | Refusal::MechanismNotApproved(_)
                | Refusal::ParameterNotApproved(_)
                | Refusal::KeyNotApproved(_)
                | Refusal::KeyUnextractable
                | Refusal::KeyNotWrappable
                | Refusal::InvocationLimit,
            ) => Reason::PermissionDenied,
            Some(
                Refusal::AttributeValueInvalid(_)
                | Refusal::KeySizeRange
                | Refusal::KeyWeak
                | Refusal::PublicKeyInvalid
                | Refusal::WrappedKeyInvalid
                | Refusal::WrappedKeyLength
                | Refusal::KeyTypeInconsistent(_)
                | Refusal::WrappingKeyTypeInconsistent(_)
                | Refusal::CurveNotSupported
                | Refusal::MechanismParameterInvalid(_),
            ) => Reason::InvalidField,
            Some(
                Refusal::DataLength
                | Refusal::DataInvalid
                | Refusal::EncryptedDataInvalid
                | Refusal::EncryptedDataLength,
            ) => Reason::CryptographicFailure,
            _ => Reason::GeneralFailure,
        };
        let login_lost = matches!(
            refusal,
            Some(Refusal::LogInRequired | Refusal::TicketInvalid | Refusal::ClusterRestored)
        );
        Self { reason, detail: None, message: error.to_string(), login_lost }
    }
}

/// Why a sweep or an operator's command failed.
#[derive(Debug)]
pub struct Error(pub(crate) Failure);

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl std::error::Error for Error {}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self(failure)
    }
}

/// Quotes the start of a client's text, for a message.
pub(crate) fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(64).collect::<String>())
}
