//! Maps HSM and client errors to `CKR_*` return codes.

use std::fmt::Display;

use casemate_sdk::{Error, Refusal};
use cryptoki_sys as ck;

use crate::refusals;

/// A `CKR_*` code other than `CKR_OK`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Code(pub(crate) ck::CK_RV);

pub(crate) type Result<T> = std::result::Result<T, Code>;

impl Code {
    pub(crate) const ARGUMENTS_BAD: Self = Self(ck::CKR_ARGUMENTS_BAD);
    pub(crate) const ATTRIBUTE_VALUE_INVALID: Self = Self(ck::CKR_ATTRIBUTE_VALUE_INVALID);
    pub(crate) const BUFFER_TOO_SMALL: Self = Self(ck::CKR_BUFFER_TOO_SMALL);
    pub(crate) const DEVICE_ERROR: Self = Self(ck::CKR_DEVICE_ERROR);
    pub(crate) const FUNCTION_NOT_SUPPORTED: Self = Self(ck::CKR_FUNCTION_NOT_SUPPORTED);
    pub(crate) const GENERAL_ERROR: Self = Self(ck::CKR_GENERAL_ERROR);
    pub(crate) const KEY_HANDLE_INVALID: Self = Self(ck::CKR_KEY_HANDLE_INVALID);
    pub(crate) const MECHANISM_INVALID: Self = Self(ck::CKR_MECHANISM_INVALID);
    pub(crate) const MECHANISM_PARAM_INVALID: Self = Self(ck::CKR_MECHANISM_PARAM_INVALID);
    pub(crate) const NOT_INITIALIZED: Self = Self(ck::CKR_CRYPTOKI_NOT_INITIALIZED);
    pub(crate) const OBJECT_HANDLE_INVALID: Self = Self(ck::CKR_OBJECT_HANDLE_INVALID);
    pub(crate) const OPERATION_ACTIVE: Self = Self(ck::CKR_OPERATION_ACTIVE);
    pub(crate) const OPERATION_NOT_INITIALIZED: Self = Self(ck::CKR_OPERATION_NOT_INITIALIZED);
    pub(crate) const PIN_INCORRECT: Self = Self(ck::CKR_PIN_INCORRECT);
    pub(crate) const SESSION_HANDLE_INVALID: Self = Self(ck::CKR_SESSION_HANDLE_INVALID);
    pub(crate) const SLOT_ID_INVALID: Self = Self(ck::CKR_SLOT_ID_INVALID);
    pub(crate) const USER_NOT_LOGGED_IN: Self = Self(ck::CKR_USER_NOT_LOGGED_IN);

    /// Logs why the library itself refuses a call with this code.
    pub(crate) fn because(self, cause: impl Display) -> Self {
        refusals::warn(cause);
        self
    }

    /// Replaces a general code with the more specific one that a function defines.
    pub(crate) fn instead_of(self, general: Self, exact: ck::CK_RV) -> Self {
        if self == general { Self(exact) } else { self }
    }

    /// Whether the call failed because the cluster or the login was lost, and not because of its arguments.
    pub(crate) const fn is_interruption(self) -> bool {
        matches!(
            self.0,
            ck::CKR_DEVICE_ERROR
                | ck::CKR_TOKEN_NOT_RECOGNIZED
                | ck::CKR_FIPS_SELF_TEST_FAILED
                | ck::CKR_USER_NOT_LOGGED_IN
        )
    }

    /// Converts the error of an operation with the key that has this reference.
    pub(crate) fn of_key_use(error: Error, key: Option<u64>) -> Self {
        if matches!(error, Error::Refused(Refusal::QuorumRequired)) {
            refusals::needs_approval(key);
            return Refusal::QuorumRequired.into();
        }
        error.into()
    }
}

impl From<Error> for Code {
    fn from(error: Error) -> Self {
        #[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
        match error {
            Error::Refused(Refusal::QuorumRequired) => Self::of_key_use(error, None),
            Error::Refused(refusal) => {
                refusals::of_hsm(&refusal);
                refusal.into()
            }
            Error::ZeroIv(_) => {
                refusals::zero_iv(&error);
                Self::MECHANISM_PARAM_INVALID
            }
            Error::Untrusted { .. } => {
                tracing::error!(cause = %error, "the HSM does not belong to this cluster");
                Self(ck::CKR_TOKEN_NOT_RECOGNIZED)
            }
            Error::Config(_) => Self::GENERAL_ERROR,
            Error::Timeout { .. } | Error::Unavailable { .. } => {
                // The client logs each outage once.
                tracing::debug!(cause = %error, "a call failed");
                Self::DEVICE_ERROR
            }
            _ => {
                tracing::error!(cause = %error, "a call failed");
                Self::DEVICE_ERROR
            }
        }
    }
}

impl From<Refusal> for Code {
    #[expect(clippy::wildcard_enum_match_arm, reason = "PKCS#11 has no codes for cluster errors")]
    fn from(error: Refusal) -> Self {
        Self(match error {
            Refusal::ClusterMismatch => ck::CKR_TOKEN_NOT_RECOGNIZED,
            Refusal::FrameTooLarge | Refusal::MessageTooLarge | Refusal::DataLength => {
                ck::CKR_DATA_LEN_RANGE
            }
            Refusal::SelfTestFailed => ck::CKR_FIPS_SELF_TEST_FAILED,
            Refusal::WritesRefusedDiskFull(_) | Refusal::ObjectLimit => ck::CKR_DEVICE_MEMORY,
            Refusal::NotInitialized | Refusal::NotActivated => ck::CKR_TOKEN_NOT_INITIALIZED,
            Refusal::LogInRequired
            | Refusal::PasswordRequired
            | Refusal::TicketInvalid
            | Refusal::ClusterRestored => ck::CKR_USER_NOT_LOGGED_IN,
            Refusal::PasswordIncorrect
            | Refusal::MfaRequired
            | Refusal::UserNotFound
            | Refusal::UserNameInvalid => ck::CKR_PIN_INCORRECT,
            Refusal::PasswordLength => ck::CKR_PIN_LEN_RANGE,
            Refusal::UserLocked | Refusal::LogInDelayed(_) => ck::CKR_PIN_LOCKED,
            Refusal::AlreadyLoggedIn => ck::CKR_USER_ALREADY_LOGGED_IN,
            Refusal::ObjectNotFound => ck::CKR_OBJECT_HANDLE_INVALID,
            Refusal::KeyHandleInvalid | Refusal::SessionKeyVoid => ck::CKR_KEY_HANDLE_INVALID,
            Refusal::AttributeTypeInvalid(_) => ck::CKR_ATTRIBUTE_TYPE_INVALID,
            Refusal::AttributeValueInvalid(_)
            | Refusal::KeyWeak
            | Refusal::ShareInvalid
            | Refusal::QuorumValueInvalid => ck::CKR_ATTRIBUTE_VALUE_INVALID,
            Refusal::AttributeReadOnly(_) => ck::CKR_ATTRIBUTE_READ_ONLY,
            Refusal::AttributeSensitive(_) => ck::CKR_ATTRIBUTE_SENSITIVE,
            Refusal::TemplateIncomplete(_) => ck::CKR_TEMPLATE_INCOMPLETE,
            Refusal::AttributeRepeated(_)
            | Refusal::TemplateInconsistent(_)
            | Refusal::TemplateTooLong => ck::CKR_TEMPLATE_INCONSISTENT,
            Refusal::ObjectTooLarge => ck::CKR_TOKEN_RESOURCE_EXCEEDED,
            Refusal::ActionProhibited
            | Refusal::NotOwner
            | Refusal::RoleRefused
            | Refusal::QuorumRequired
            | Refusal::QuorumKeyConfined => ck::CKR_ACTION_PROHIBITED,
            Refusal::CurveNotSupported => ck::CKR_CURVE_NOT_SUPPORTED,
            Refusal::MechanismInvalid(_) | Refusal::MechanismNotApproved(_) => {
                ck::CKR_MECHANISM_INVALID
            }
            Refusal::MechanismParameterInvalid(_) | Refusal::ParameterNotApproved(_) => {
                ck::CKR_MECHANISM_PARAM_INVALID
            }
            Refusal::KeyTypeInconsistent(_) => ck::CKR_KEY_TYPE_INCONSISTENT,
            Refusal::KeyFunctionNotPermitted(_) | Refusal::KeyExpired => {
                ck::CKR_KEY_FUNCTION_NOT_PERMITTED
            }
            Refusal::KeySizeRange | Refusal::KeyNotApproved(_) => ck::CKR_KEY_SIZE_RANGE,
            Refusal::KeyUnextractable => ck::CKR_KEY_UNEXTRACTABLE,
            Refusal::KeyNotWrappable => ck::CKR_KEY_NOT_WRAPPABLE,
            Refusal::WrappingKeyTypeInconsistent(_) => ck::CKR_WRAPPING_KEY_TYPE_INCONSISTENT,
            Refusal::WrappedKeyInvalid => ck::CKR_WRAPPED_KEY_INVALID,
            Refusal::WrappedKeyLength => ck::CKR_WRAPPED_KEY_LEN_RANGE,
            Refusal::DataInvalid => ck::CKR_DATA_INVALID,
            Refusal::EncryptedDataInvalid => ck::CKR_ENCRYPTED_DATA_INVALID,
            Refusal::EncryptedDataLength => ck::CKR_ENCRYPTED_DATA_LEN_RANGE,
            Refusal::SignatureInvalid => ck::CKR_SIGNATURE_INVALID,
            Refusal::SignatureLength => ck::CKR_SIGNATURE_LEN_RANGE,
            Refusal::PublicKeyInvalid => ck::CKR_PUBLIC_KEY_INVALID,
            Refusal::StateInvalid => ck::CKR_SAVED_STATE_INVALID,
            Refusal::InvocationLimit => ck::CKR_KEY_EXHAUSTED,
            _ => ck::CKR_DEVICE_ERROR,
        })
    }
}
