//! The error codes of all services.

use std::fmt;

/// A code is spelled like its variant, unless its row gives a spelling.
macro_rules! codes {
    (@spelling $name:ident) => { stringify!($name) };
    (@spelling $name:ident $text:literal) => { $text };
    ($($name:ident $(= $text:literal)?,)*) => {
        /// What clients match an error on. Services spell the same cause differently.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code {
            $(#[doc = codes!(@spelling $name $($text)?)] $name),*
        }

        impl Code {
            /// The spelling in responses, events and metrics.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => codes!(@spelling $name $($text)?)),* }
            }
        }
    };
}

codes! {
    AccessDenied,
    AccessDeniedException,
    AlreadyExistsException,
    AuthFailure,
    AuthenticationFailedException,
    CannotDelete,
    CloudHsmAccessDeniedException,
    CloudHsmClusterInUseException,
    CloudHsmClusterInvalidConfigurationException,
    CloudHsmClusterNotActiveException,
    CloudHsmClusterNotFoundException,
    CloudHsmClusterNotRelatedException,
    CloudHsmInternalFailureException,
    CloudHsmInvalidRequestException,
    CloudHsmResourceLimitExceededException,
    CloudHsmResourceNotFoundException,
    CloudHsmServiceException,
    CloudHsmTagException,
    ConflictException,
    CustomKeyStoreHasCMKsException,
    CustomKeyStoreInvalidStateException,
    CustomKeyStoreNameInUseException,
    CustomKeyStoreNotFoundException,
    DefaultVpcAlreadyExists,
    DeleteConflict,
    DependencyTimeoutException,
    DependencyViolation,
    DisabledException,
    DryRunOperation,
    DryRunOperationException,
    EntityAlreadyExists,
    ExpiredImportTokenException,
    ExpiredToken,
    ExpiredTokenException,
    FailedAuthentication,
    IDPCommunicationError,
    IDPRejectedClaim,
    IncompleteSignature,
    IncompleteSignatureException,
    IncorrectKeyException,
    IncorrectKeyMaterialException,
    IncorrectTrustAnchorException,
    InternalError,
    InternalException,
    InternalFailure,
    InternalServiceException,
    InvalidAction,
    InvalidAliasNameException,
    InvalidArnException,
    InvalidCiphertextException,
    InvalidClientTokenId,
    InvalidEventCategoryException,
    InvalidForm,
    InvalidGrantTokenException,
    InvalidGroupDuplicate = "InvalidGroup.Duplicate",
    InvalidGroupNotFound = "InvalidGroup.NotFound",
    InvalidID,
    InvalidIdentityToken,
    InvalidImportTokenException,
    InvalidInput,
    InvalidKeyUsageException,
    InvalidLookupAttributesException,
    InvalidMarkerException,
    InvalidMaxResultsException,
    InvalidNetworkInterfaceIDNotFound = "InvalidNetworkInterfaceID.NotFound",
    InvalidNextTokenException,
    InvalidPaginationToken,
    InvalidParameterException,
    InvalidParameterValue,
    InvalidPermissionDuplicate = "InvalidPermission.Duplicate",
    InvalidPermissionNotFound = "InvalidPermission.NotFound",
    InvalidSecurityGroupRuleIdNotFound = "InvalidSecurityGroupRuleId.NotFound",
    InvalidSignatureException,
    InvalidStateException,
    InvalidSubnetConflict = "InvalidSubnet.Conflict",
    InvalidSubnetRange = "InvalidSubnet.Range",
    InvalidSubnetIDNotFound = "InvalidSubnetID.NotFound",
    InvalidTimeRangeException,
    InvalidUriPathException,
    InvalidVpcRange = "InvalidVpc.Range",
    InvalidVpcIDNotFound = "InvalidVpcID.NotFound",
    KMSInternalException,
    KMSInvalidMacException,
    KMSInvalidSignatureException,
    KMSInvalidStateException,
    KeyNotFoundException,
    KeyUnavailableException,
    LimitExceeded,
    LimitExceededException,
    MalformedInput,
    MalformedPolicyDocument,
    MalformedPolicyDocumentException,
    MalformedQueryString,
    MethodNotAllowed,
    MissingAuthenticationToken,
    MissingAuthenticationTokenException,
    MissingParameter,
    NoSuchEntity,
    NotAuthorizedException,
    NotFound,
    NotFoundException,
    RequestAborted,
    RequestEntityTooLargeException,
    RequestExpired,
    RequestLimitExceeded,
    RulesPerSecurityGroupLimitExceeded,
    SecurityGroupLimitExceeded,
    SerializationException,
    ServiceUnavailable,
    SignatureDoesNotMatch,
    SubnetLimitExceeded,
    TagException,
    TagLimitExceeded,
    ThrottledException,
    Throttling,
    ThrottlingException,
    UnauthorizedOperation,
    UnknownOperationException,
    UnmodifiableEntity,
    UnrecognizedClientException,
    Unsupported,
    UnsupportedOperationException,
    VPCIdNotSpecified,
    ValidationError,
    ValidationException,
    VpcLimitExceeded,
    XksKeyAlreadyInUseException,
    XksKeyInvalidConfigurationException,
    XksKeyNotFoundException,
    XksProxyIncorrectAuthenticationCredentialException,
    XksProxyInvalidConfigurationException,
    XksProxyInvalidResponseException,
    XksProxyUriInUseException,
    XksProxyUriUnreachableException,
}

impl fmt::Display for Code {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}
