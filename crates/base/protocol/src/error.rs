//! Wire errors: one variant per cause, each with a permanent code and a retry class.
//!
//! Each interface maps the variants once, such as to `CKR_*` codes. The wire carries only the code, one argument and
//! the retry class, so it leaks nothing else; the client formats the text. `docs/reference/errors.md` lists them.

/// What the client may do after an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// The same request will fail again.
    Never,
    /// Retry at once with the same request ID. The first attempt's outcome is unknown.
    SameId,
    /// Retry after logging in again.
    AfterLogIn,
    /// Retry on another HSM, or on this one once it is healthy.
    Elsewhere,
    /// Retry after this many milliseconds.
    AfterMs(u64),
}

/// An error's permanent number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ErrorCode(pub u32);

struct Number(u64);

impl std::fmt::Display for Number {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

fn attribute(number: u64) -> String {
    crate::AttributeType::from_number(number)
        .map_or_else(|| Number(number).to_string(), |known| known.row().name.to_owned())
}

/// Names the limit of an attribute whose length is free.
fn invalid_value(number: u64) -> String {
    use crate::AttributeType;
    use crate::attributes::ValueForm;

    let name = attribute(number);
    if number == AttributeType::PublicExponent.number() {
        return format!("the value of the attribute {name} is not valid: use 65537");
    }

    let is_free = |it: &AttributeType| {
        matches!(
            it.row().form,
            ValueForm::Bytes
                | ValueForm::Text
                | ValueForm::BigInteger
                | ValueForm::Mechanisms
                | ValueForm::Template
        )
    };
    let Some(known) = AttributeType::from_number(number).filter(is_free) else {
        return format!("the value of the attribute {name} is not valid");
    };

    let limit = crate::template::value_bytes_max(known);
    let has_any_value = matches!(known, AttributeType::Label | AttributeType::Id);
    let other_cause = if has_any_value { "" } else { "is not valid, or " };
    format!("the value of the attribute {name} {other_cause}exceeds the limit of {limit} bytes")
}

fn mechanism(number: u64) -> String {
    crate::Mechanism::from_number(number)
        .map_or_else(|| Number(number).to_string(), |known| known.row().name.to_owned())
}

/// Why a request failed. The argument of a variant is the number of an attribute (`CKA_*`) or mechanism
/// (`CKM_*`), or milliseconds, as its text says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[expect(missing_docs, reason = "the text of each says what happened and what to do")]
pub enum Error {
    #[error("malformed request: the client and the HSM may run different versions")]
    Malformed,
    #[error("this HSM does not support the request: it may run an older version")]
    UnknownRequest,
    #[error("the client and the HSM share no protocol version: upgrade the older one")]
    VersionUnsupported,
    #[error("the HSM belongs to a different cluster than the one configured")]
    ClusterMismatch,
    #[error("a frame is larger than 1 MiB")]
    FrameTooLarge,
    #[error(
        "the request is larger than an HSM accepts: 65 MiB, or 256 KiB before a login, with 8 quorum tokens of 32 KiB at most"
    )]
    MessageTooLarge,
    #[error("internal HSM error: see the HSM's log")]
    Internal,
    #[error("the HSM failed a self-test and answers only status requests")]
    SelfTestFailed,
    #[error("the HSM is busy: retry after {0} ms")]
    Busy(u64),
    #[error("the HSM is stopping")]
    ShuttingDown,
    #[error("the HSM is not ready: retry after {0} ms")]
    NotReady(u64),
    #[error("the HSM's disk is full, so it rejects writes; keys can still be used")]
    WritesRefusedDiskFull(u64),
    #[error("the HSM's disk failed, so it rejects writes; keys can still be used")]
    WritesRefusedDiskFailed,
    #[error(
        "no majority of the cluster's HSMs is reachable, so writes are rejected; retry after {0} ms"
    )]
    NoMajority(u64),
    #[error("the deadline passed before an HSM answered")]
    DeadlineExceeded,
    #[error("the HSM has reached its connection limit; retry after {0} ms")]
    ConnectionLimit(u64),
    #[error("this HSM lags behind the client's last seen index and did not catch up in {0} ms")]
    IndexAhead(u64),
    #[error("the request id was used for another request")]
    RequestIdReused,
    #[error("the request is older than the deduplication window; check whether it took effect")]
    RequestTooOld,
    #[error("the HSM's clock is wrong, so it rejects time-dependent writes: correct its clock")]
    ClockSkew,
    #[error("this HSM was removed from the cluster")]
    HsmRemoved,
    #[error("the HSM cannot reach a majority of the cluster, which this key requires")]
    MajorityNeeded,
    #[error("the HSM stopped serving: it has had no majority for longer than the isolation limit")]
    IsolatedTooLong,
    #[error(
        "the cluster is not initialized: run `casemate cluster initialize --address HOST:PORT --csr FILE`"
    )]
    NotInitialized,
    #[error("the cluster is already initialized")]
    AlreadyInitialized,
    #[error(
        "the cluster is not activated: run `casemate cluster activate --customer-key FILE --customer-cert FILE`"
    )]
    NotActivated,
    #[error("the cluster is already activated")]
    AlreadyActivated,
    #[error(
        "the certificate is not for this cluster's key, does not chain to the trust anchor, or exceeds the limit of 20,000 bytes"
    )]
    CertificateInvalid,
    #[error("the certificate is expired, or not yet valid")]
    CertificateExpired,
    #[error("the trust anchor is not a self-signed CA certificate")]
    TrustAnchorInvalid,
    #[error("the activation is not signed by a key under the trust anchor")]
    ActivationRefused,
    #[error(
        "the join request is malformed, is not signed by the HSM's identity key, or has an id that does not match its keys: start the HSM with an empty data directory"
    )]
    JoinInvalid,
    #[error("the admission has expired, or is not signed by a key under the trust anchor")]
    AdmissionRefused,
    #[error("the HSM is or was a member: a removed HSM must rejoin with an empty data directory")]
    HsmKnown,
    #[error("there is no such HSM in the cluster")]
    HsmNotFound,
    #[error("the last HSM cannot be removed")]
    LastHsm,
    #[error("the cluster has reached its limit of 28 HSMs")]
    HsmLimit,
    #[error(
        "cannot remove this HSM: the cluster would lose its majority and reject writes; first repair or remove an HSM that is unreachable or cannot write"
    )]
    HsmNeeded,
    #[error("attestation failed: the HSM's TPM quote does not satisfy the join policy")]
    EvidenceRefused,
    #[error("the cluster already has a witness")]
    WitnessKnown,
    #[error(
        "this member is a witness, which admits no members and serves no clients: contact an HSM"
    )]
    IsWitness,
    #[error("invalid value for this cluster setting")]
    SettingInvalid,
    #[error("login required")]
    LogInRequired,
    #[error("the key requires the user's password for each use")]
    PasswordRequired,
    #[error("the user's role may not do this")]
    RoleRefused,
    #[error("the user name or the password is wrong")]
    PasswordIncorrect,
    #[error("a password must have 8 to 128 bytes and no colon")]
    PasswordLength,
    #[error(
        "the user is locked after failed logins: an admin unlocks it by setting a new password"
    )]
    UserLocked,
    #[error("too many failed logins: the next attempt is possible in {0} ms")]
    LogInDelayed(u64),
    #[error("a user is already logged in")]
    AlreadyLoggedIn,
    #[error("the ticket is invalid or has expired: log in again")]
    TicketInvalid,
    #[error(
        "a user name must have 1 to 31 characters from a-z, 0-9 and _.@- and begin with a letter or digit"
    )]
    UserNameInvalid,
    #[error("a user of that name exists")]
    UserExists,
    #[error("no user of that name and role exists")]
    UserNotFound,
    #[error(
        "the user owns keys, which cannot change owner: to keep them, reset the password instead"
    )]
    UserOwnsKeys,
    #[error("the last admin cannot be deleted")]
    LastAdmin,
    #[error("the cluster has reached its limit of 1,024 users")]
    UserLimit,
    #[error("the cluster requires a client certificate from a CA that it trusts")]
    ClientCertificateRequired,
    #[error("a trust anchor must consist of unexpired CA certificates, at most 16 KiB in all")]
    ClientAnchorInvalid,
    #[error("the cluster already has two trust anchors: deregister one first")]
    TrustAnchorLimit,
    #[error("this trust anchor is already registered")]
    TrustAnchorExists,
    #[error("no trust anchor has this reference")]
    TrustAnchorNotFound,
    #[error("mTLS enforcement needs at least one registered trust anchor")]
    TrustAnchorRequired,
    #[error(
        "enforcing mTLS would lock this client out: connect with a certificate under a registered trust anchor first"
    )]
    MtlsConnectionRequired,
    #[error("only the user named admin can change mTLS enforcement")]
    FirstAdminOnly,
    #[error("the cluster has been zeroized")]
    Zeroized,
    #[error(
        "a provider hosts this cluster: zeroize it by deleting its HSMs and backups through the provider's API"
    )]
    ZeroizeHosted,
    #[error(
        "only a private or secret token key that the cluster generated at random and that was never extractable can be attested"
    )]
    KeyNotAttestable,
    #[error(
        "source and destination must be two different clones of one cluster, with clocks within ten minutes of each other"
    )]
    ReplicaInvalid,
    #[error(
        "the key's owner, or a user it is shared with, does not exist in the destination cluster: replicate the user first"
    )]
    ReplicaUserMissing,
    #[error("the object does not exist, or is not visible to this user")]
    ObjectNotFound,
    #[error("the key does not exist, or is not visible to this user")]
    KeyHandleInvalid,
    #[error("the attribute {} is unknown, or this class of object does not have it", attribute(*.0))]
    AttributeTypeInvalid(u64),
    #[error("{}", invalid_value(*.0))]
    AttributeValueInvalid(u64),
    #[error("the attribute {} cannot be set here, or not to this value", attribute(*.0))]
    AttributeReadOnly(u64),
    #[error("the attribute {} is sensitive and cannot be read", attribute(*.0))]
    AttributeSensitive(u64),
    #[error("the attribute {} is in the template twice", attribute(*.0))]
    AttributeRepeated(u64),
    #[error("the template lacks the attribute {}", attribute(*.0))]
    TemplateIncomplete(u64),
    #[error("the attribute {} contradicts the others, or does not fit this kind of object", attribute(*.0))]
    TemplateInconsistent(u64),
    #[error("the template exceeds the limit of 128 attributes")]
    TemplateTooLong,
    #[error("the object exceeds the limit of 128 KiB")]
    ObjectTooLarge,
    #[error("the cluster has reached its limit of 1,000,000 objects")]
    ObjectLimit,
    #[error(
        "the object's attributes forbid this (CKA_MODIFIABLE, CKA_COPYABLE or CKA_DESTROYABLE is false), or the cluster allows only wrapped keys"
    )]
    ActionProhibited,
    #[error("only the owner of the key may do this")]
    NotOwner,
    #[error("the session key belongs to an earlier login, or was destroyed or changed")]
    SessionKeyVoid,
    #[error("the curve is not supported")]
    CurveNotSupported,
    #[error("the mechanism {} is unknown, or cannot be used for this", mechanism(*.0))]
    MechanismInvalid(u64),
    #[error("the parameter of the mechanism {} is not valid", mechanism(*.0))]
    MechanismParameterInvalid(u64),
    #[error("this use of the mechanism {} is not approved, and the cluster is in FIPS mode", mechanism(*.0))]
    MechanismNotApproved(u64),
    #[error("the parameter of the mechanism {} is not approved, and the cluster is in FIPS mode", mechanism(*.0))]
    ParameterNotApproved(u64),
    #[error("the key's curve or length is not approved for the mechanism {}, and the cluster is in FIPS mode", mechanism(*.0))]
    KeyNotApproved(u64),
    #[error("the key's type does not fit the mechanism {}", mechanism(*.0))]
    KeyTypeInconsistent(u64),
    #[error("the key's attribute {} does not permit this", attribute(*.0))]
    KeyFunctionNotPermitted(u64),
    #[error(
        "the size of the key is out of range for its type; an AES key has 16, 24 or 32 bytes, a generated RSA key 2,048 to 4,096 bits in steps of 256, and a generic secret at most 1,024 bytes. AES key wrap without padding needs a multiple of 8 bytes"
    )]
    KeySizeRange,
    #[error("the key is not extractable (CKA_EXTRACTABLE is false)")]
    KeyUnextractable,
    #[error(
        "the key cannot be wrapped by this key (CKA_WRAP_WITH_TRUSTED or a template forbids it)"
    )]
    KeyNotWrappable,
    #[error("the wrapping key's type does not fit the mechanism {}", mechanism(*.0))]
    WrappingKeyTypeInconsistent(u64),
    #[error("the wrapped key is corrupt, or was wrapped by another key")]
    WrappedKeyInvalid,
    #[error("the wrapped key's length is invalid for the mechanism")]
    WrappedKeyLength,
    #[error(
        "the data has a length that the mechanism does not accept, or exceeds a limit: 64 MiB in one piece, or 64 bytes in an attestation's nonce"
    )]
    DataLength,
    #[error("the data is not valid for the mechanism")]
    DataInvalid,
    #[error("the ciphertext is corrupt, or was encrypted under another key")]
    EncryptedDataInvalid,
    #[error("the ciphertext's length is invalid for the mechanism")]
    EncryptedDataLength,
    #[error("the signature is not valid")]
    SignatureInvalid,
    #[error("the signature's length is invalid for the mechanism")]
    SignatureLength,
    #[error("the public key is not valid: off its curve, of low order, or weak")]
    PublicKeyInvalid,
    #[error("the key is weak or inconsistent, and is refused")]
    KeyWeak,
    #[error("the multi-part operation's state was not issued by this cluster for this key")]
    StateInvalid,
    #[error(
        "the key has reached the AES-GCM invocation limit of FIPS mode (2,147,483,648, or 134,217,728 for a session key): generate a new key"
    )]
    InvocationLimit,
    #[error(
        "the key's end date has passed or its start date has not come, and the cluster enforces them"
    )]
    KeyExpired,
    #[error(
        "the cluster has no backup recipients: run `casemate cluster name-recipients PUBLIC_KEY --customer-key FILE --customer-cert FILE`"
    )]
    RecipientsMissing,
    #[error(
        "specify 1 to 8 backup recipients, each with a public key from `casemate cluster backup-key generate` and a name of 1 to 64 printable characters"
    )]
    RecipientInvalid,
    #[error(
        "customer authorization rejected: it has expired, covers a different operation, or its signer does not chain to the trust anchor"
    )]
    WordRefused,
    #[error("Quorum approval is required for this operation")]
    QuorumRequired,
    #[error("this cluster did not issue the quorum token, or it was edited or deleted")]
    QuorumTokenUnknown,
    #[error("the quorum token was already used: generate a new one")]
    QuorumTokenUsed,
    #[error("the quorum token has expired: generate a new one")]
    QuorumTokenExpired,
    #[error("the operation needs a quorum token for another service or key")]
    QuorumTokenMismatch,
    #[error("the quorum token belongs to another user")]
    QuorumTokenForeign,
    #[error("the quorum token is bound to a different command")]
    QuorumTokenBound,
    #[error("the user has 64 unused quorum tokens: delete them, or wait until they expire")]
    QuorumTokenLimit,
    #[error("the quorum token has too few signatures: this operation needs {0}")]
    ApprovalsMissing(u64),
    #[error("signature {0} of the quorum token does not match the approver's registered key")]
    ApprovalInvalid(u64),
    #[error("signature {0} of the quorum token is by an approver who has already signed")]
    ApproverRepeated(u64),
    #[error("signature {0} of the quorum token is not by a registered approver of this operation")]
    ApproverUnknown(u64),
    #[error("another user has already registered this public key")]
    ApproverKeyInUse,
    #[error("the public key must be RSA (2,048 to 4,096 bits), P-256, P-384, P-521 or Ed25519")]
    ApproverKeyInvalid,
    #[error("the registration token is not signed by the key being registered")]
    RegistrationRefused,
    #[error(
        "Invalid quorum value provided. It must be at most 8, and at most the number of approvers"
    )]
    QuorumValueInvalid,
    #[error("the change would leave fewer approvers than a quorum value requires")]
    TooFewApprovers,
    #[error("a key with a quorum cannot be copied, or derived from in a way that reveals it")]
    QuorumKeyConfined,
    #[error(
        "only a token object can be shared, with at most 128 existing, unrestricted crypto users other than its owner"
    )]
    ShareInvalid,
    #[error("the user has a second factor: log in with a signed token")]
    MfaRequired,
    #[error(
        "the login token has expired, is for another login, or is not signed by the user's second factor"
    )]
    MfaRefused,
    #[error("the lifetime of quorum tokens must be 60 to 604,800 seconds")]
    TokenLifetimeInvalid,
    #[error("this operation needs a quorum token that is bound to it: pass --request-approval")]
    QuorumTokenUnbound,
    #[error(
        "only a key with a use quorum can be opened: to its owner or a shared user, for 1 to 10,000 operations and 1 to 10,080 minutes"
    )]
    KeyOpeningInvalid,
    #[error("64 keys are already open to the user: close one, or wait until it expires")]
    KeyOpeningLimit,
    #[error("the cluster is not hosted by a provider")]
    ProviderMissing,
    #[error("the request needs a valid signature by the cluster's installation CA")]
    ProviderSignatureInvalid,
    #[error("the cluster is under customer custody: only the customer can admit an HSM")]
    CustomerCustody,
    #[error("the backup is not escrowed here: it needs the customer's recovery key")]
    BackupNotEscrowed,
    #[error("the cluster's last HSMs are being deleted or moved, so it rejects writes")]
    ClusterClosed,
    #[error("a provider hosts this cluster: use the provider's API for this operation")]
    ProviderOnly,
    #[error("this HSM cannot continue the backup chain: take a full backup")]
    BackupChainEnded,
    #[error(
        "not allowed under attested custody, where only the customer's accept list admits a host"
    )]
    AttestedCustody,
    #[error("the cluster is not under attested custody, which is chosen only at its creation")]
    NotAttested,
    #[error("this host is not measured, or the accept list lacks its image, firmware or hardware")]
    HostNotAccepted,
    #[error("the accept list is malformed, or not signed under the cluster's trust anchor")]
    AcceptListInvalid,
    #[error("the accept list must have the current list's name and a higher number")]
    AcceptListStale,
    #[error("the host has another claim: it is free again after zeroization")]
    HostClaimed,
    #[error("the host does not hold the claim that the request names")]
    ClaimMismatch,
    #[error("the claim's daemon is not running: repeat the claim")]
    ClaimStopped,
    #[error("the claim has an invalid name, zone or peer address, or is too large")]
    ClaimInvalid,
    #[error("the host does not accept this claim's custody or way of sealing")]
    ClaimUnsuitable,
    #[error(
        "the other HSM is not signed by this HSM's pool key: only the pool's own hosts get keys"
    )]
    NotPoolHost,
    #[error("under a pool key, a recipient of backups must be named by root on this HSM's host")]
    RecipientNotNamed,
    #[error("the backup is no longer in progress on this HSM: start it again")]
    BackupUnknown,
    #[error(
        "the backup is corrupt, incomplete or mixed with another, or its key is not for this HSM: nothing was restored"
    )]
    BackupDamaged,
    #[error("this HSM already has a cluster: restore the backup onto an empty HSM")]
    ClusterPresent,
    #[error("this HSM is waiting for a backup and serves no other request until one is restored")]
    ClusterMissing,
    #[error(
        "the cluster was restored from a backup after this login: log in and find the keys again"
    )]
    ClusterRestored,
    #[error(
        "the cluster's feature level is too low: upgrade all HSMs, then run `casemate cluster raise-feature-level` as an admin"
    )]
    FeatureLevel,
    #[error("an HSM runs a version that is too old for this: upgrade it first")]
    HsmTooOld,
    #[error(
        "the limit of manual masking key rotations is reached: the remaining versions are reserved for HSM removals"
    )]
    MaskingKeyLimit,
    /// An error that only a newer version knows.
    #[error("the HSM reports error {code}, which this client does not know: upgrade the client")]
    Unknown { code: u32, argument: u64, retry: u32 },
}

/// An error's code and retry class.
struct Row {
    code: u32,
    class: Class,
}

#[derive(Clone, Copy)]
enum Class {
    Never,
    AfterLogIn,
    Elsewhere,
    AfterMs,
}

impl Class {
    const fn number(self) -> u32 {
        match self {
            Self::Never => 0,
            Self::AfterLogIn => 2,
            Self::Elsewhere => 3,
            Self::AfterMs => 4,
        }
    }
}

const fn row(code: u32, class: Class) -> Row {
    Row { code, class }
}

impl Error {
    #[rustfmt::skip]
    #[expect(clippy::too_many_lines, reason = "the table of errors is data: one line each")]
    const fn row(self) -> Row {
        match self {
            // The request's form, and the HSM's condition.
            Self::Malformed => row(1, Class::Never),
            Self::UnknownRequest => row(2, Class::Never),
            Self::VersionUnsupported => row(3, Class::Never),
            Self::ClusterMismatch => row(4, Class::Never),
            Self::FrameTooLarge => row(5, Class::Never),
            Self::MessageTooLarge => row(6, Class::Never),
            Self::Internal => row(7, Class::Elsewhere),
            Self::SelfTestFailed => row(8, Class::Elsewhere),
            Self::Busy(_) => row(9, Class::AfterMs),
            Self::ShuttingDown => row(10, Class::Elsewhere),
            Self::NotReady(_) => row(11, Class::AfterMs),
            Self::WritesRefusedDiskFull(_) => row(12, Class::AfterMs),
            Self::WritesRefusedDiskFailed => row(13, Class::Elsewhere),
            Self::NoMajority(_) => row(14, Class::AfterMs),
            Self::DeadlineExceeded => row(15, Class::Never),
            Self::ConnectionLimit(_) => row(16, Class::AfterMs),
            Self::IndexAhead(_) => row(17, Class::Elsewhere),
            Self::RequestIdReused => row(18, Class::Never),
            Self::RequestTooOld => row(19, Class::Never),
            Self::ClockSkew => row(20, Class::Elsewhere),
            Self::HsmRemoved => row(21, Class::Elsewhere),
            Self::MajorityNeeded => row(32, Class::Elsewhere),
            Self::IsolatedTooLong => row(33, Class::Elsewhere),

            // The cluster's lifecycle, members and settings.
            Self::NotInitialized => row(40, Class::Never),
            Self::AlreadyInitialized => row(41, Class::Never),
            Self::NotActivated => row(42, Class::Never),
            Self::AlreadyActivated => row(43, Class::Never),
            Self::CertificateInvalid => row(44, Class::Never),
            Self::CertificateExpired => row(45, Class::Never),
            Self::TrustAnchorInvalid => row(46, Class::Never),
            Self::ActivationRefused => row(47, Class::Never),
            Self::JoinInvalid => row(48, Class::Never),
            Self::AdmissionRefused => row(49, Class::Never),
            Self::HsmKnown => row(50, Class::Never),
            Self::HsmNotFound => row(51, Class::Never),
            Self::LastHsm => row(52, Class::Never),
            Self::HsmLimit => row(53, Class::Never),
            Self::HsmNeeded => row(184, Class::Never),
            Self::EvidenceRefused => row(56, Class::Never),
            Self::SettingInvalid => row(54, Class::Never),

            // Logins and users.
            Self::LogInRequired => row(60, Class::AfterLogIn),
            Self::PasswordRequired => row(75, Class::Never),
            Self::RoleRefused => row(61, Class::Never),
            Self::PasswordIncorrect => row(62, Class::Never),
            Self::PasswordLength => row(63, Class::Never),
            Self::UserLocked => row(64, Class::Never),
            Self::LogInDelayed(_) => row(65, Class::Never),
            Self::AlreadyLoggedIn => row(66, Class::Never),
            Self::TicketInvalid => row(67, Class::AfterLogIn),
            Self::UserNameInvalid => row(68, Class::Never),
            Self::UserExists => row(69, Class::Never),
            Self::UserNotFound => row(70, Class::Never),
            Self::UserOwnsKeys => row(71, Class::Never),
            Self::LastAdmin => row(72, Class::Never),
            Self::UserLimit => row(73, Class::Never),
            Self::ClientCertificateRequired => row(74, Class::Never),

            // Mutual TLS, zeroization, key attestation and replication.
            Self::ClientAnchorInvalid => row(270, Class::Never),
            Self::TrustAnchorLimit => row(271, Class::Never),
            Self::TrustAnchorExists => row(272, Class::Never),
            Self::TrustAnchorNotFound => row(273, Class::Never),
            Self::TrustAnchorRequired => row(274, Class::Never),
            Self::MtlsConnectionRequired => row(275, Class::Never),
            Self::FirstAdminOnly => row(276, Class::Never),
            Self::Zeroized => row(277, Class::Never),
            Self::ZeroizeHosted => row(278, Class::Never),
            Self::KeyNotAttestable => row(279, Class::Never),
            Self::ReplicaInvalid => row(280, Class::Never),
            Self::ReplicaUserMissing => row(281, Class::Never),

            // Objects and attributes.
            Self::ObjectNotFound => row(100, Class::Never),
            Self::KeyHandleInvalid => row(101, Class::Never),
            Self::AttributeTypeInvalid(_) => row(102, Class::Never),
            Self::AttributeValueInvalid(_) => row(103, Class::Never),
            Self::AttributeReadOnly(_) => row(104, Class::Never),
            Self::AttributeSensitive(_) => row(105, Class::Never),
            Self::AttributeRepeated(_) => row(106, Class::Never),
            Self::TemplateIncomplete(_) => row(107, Class::Never),
            Self::TemplateInconsistent(_) => row(108, Class::Never),
            Self::TemplateTooLong => row(109, Class::Never),
            Self::ObjectTooLarge => row(110, Class::Never),
            Self::ObjectLimit => row(111, Class::Never),
            Self::ActionProhibited => row(112, Class::Never),
            Self::NotOwner => row(113, Class::Never),
            Self::SessionKeyVoid => row(114, Class::Never),
            Self::CurveNotSupported => row(115, Class::Never),

            // Mechanisms and key use.
            Self::MechanismInvalid(_) => row(140, Class::Never),
            Self::MechanismParameterInvalid(_) => row(141, Class::Never),
            Self::MechanismNotApproved(_) => row(142, Class::Never),
            Self::KeyTypeInconsistent(_) => row(143, Class::Never),
            Self::KeyFunctionNotPermitted(_) => row(144, Class::Never),
            Self::KeySizeRange => row(145, Class::Never),
            Self::KeyUnextractable => row(146, Class::Never),
            Self::KeyNotWrappable => row(147, Class::Never),
            Self::WrappingKeyTypeInconsistent(_) => row(148, Class::Never),
            Self::WrappedKeyInvalid => row(149, Class::Never),
            Self::WrappedKeyLength => row(150, Class::Never),
            Self::DataLength => row(151, Class::Never),
            Self::DataInvalid => row(152, Class::Never),
            Self::EncryptedDataInvalid => row(153, Class::Never),
            Self::EncryptedDataLength => row(154, Class::Never),
            Self::SignatureInvalid => row(155, Class::Never),
            Self::SignatureLength => row(156, Class::Never),
            Self::PublicKeyInvalid => row(157, Class::Never),
            Self::KeyWeak => row(158, Class::Never),
            Self::StateInvalid => row(159, Class::Never),
            Self::InvocationLimit => row(160, Class::Never),
            Self::KeyExpired => row(161, Class::Never),
            Self::ParameterNotApproved(_) => row(162, Class::Never),
            Self::KeyNotApproved(_) => row(163, Class::Never),

            // Witnesses, backups and feature levels.
            Self::WitnessKnown => row(194, Class::Never),
            Self::IsWitness => row(195, Class::Elsewhere),
            Self::RecipientsMissing => row(204, Class::Never),
            Self::RecipientInvalid => row(205, Class::Never),
            Self::WordRefused => row(206, Class::Never),
            Self::BackupUnknown => row(207, Class::Never),
            Self::BackupDamaged => row(208, Class::Never),
            Self::ClusterPresent => row(209, Class::Never),
            Self::ClusterMissing => row(210, Class::Never),
            Self::ClusterRestored => row(211, Class::Never),
            Self::FeatureLevel => row(214, Class::Never),
            Self::HsmTooOld => row(215, Class::Never),
            Self::MaskingKeyLimit => row(216, Class::Never),

            // Quorums and second factors.
            Self::QuorumRequired => row(230, Class::Never),
            Self::QuorumTokenUnknown => row(231, Class::Never),
            Self::QuorumTokenUsed => row(232, Class::Never),
            Self::QuorumTokenExpired => row(233, Class::Never),
            Self::QuorumTokenMismatch => row(234, Class::Never),
            Self::QuorumTokenForeign => row(235, Class::Never),
            Self::QuorumTokenBound => row(236, Class::Never),
            Self::QuorumTokenLimit => row(237, Class::Never),
            Self::ApprovalsMissing(_) => row(238, Class::Never),
            Self::ApprovalInvalid(_) => row(239, Class::Never),
            Self::ApproverRepeated(_) => row(240, Class::Never),
            Self::ApproverUnknown(_) => row(241, Class::Never),
            Self::ApproverKeyInUse => row(242, Class::Never),
            Self::ApproverKeyInvalid => row(243, Class::Never),
            Self::RegistrationRefused => row(244, Class::Never),
            Self::QuorumValueInvalid => row(245, Class::Never),
            Self::TooFewApprovers => row(246, Class::Never),
            Self::QuorumKeyConfined => row(247, Class::Never),
            Self::ShareInvalid => row(248, Class::Never),
            Self::MfaRequired => row(249, Class::Never),
            Self::MfaRefused => row(250, Class::Never),
            Self::TokenLifetimeInvalid => row(251, Class::Never),
            Self::QuorumTokenUnbound => row(376, Class::Never),
            Self::KeyOpeningInvalid => row(377, Class::Never),
            Self::KeyOpeningLimit => row(378, Class::Never),

            // The provider.
            Self::ProviderMissing => row(350, Class::Never),
            Self::ProviderSignatureInvalid => row(351, Class::Never),
            Self::CustomerCustody => row(352, Class::Never),
            Self::BackupNotEscrowed => row(353, Class::Never),
            Self::ClusterClosed => row(354, Class::Never),
            Self::ProviderOnly => row(355, Class::Never),
            Self::BackupChainEnded => row(356, Class::Never),

            // Attested custody.
            Self::AttestedCustody => row(390, Class::Never),
            Self::NotAttested => row(391, Class::Never),
            Self::HostNotAccepted => row(392, Class::Never),
            Self::AcceptListInvalid => row(393, Class::Never),
            Self::AcceptListStale => row(394, Class::Never),

            // Pool hosts.
            Self::HostClaimed => row(360, Class::Never),
            Self::ClaimMismatch => row(361, Class::Never),
            Self::ClaimStopped => row(362, Class::Elsewhere),
            Self::ClaimInvalid => row(363, Class::Never),
            Self::ClaimUnsuitable => row(364, Class::Never),
            Self::NotPoolHost => row(365, Class::Never),
            Self::RecipientNotNamed => row(366, Class::Never),

            Self::Unknown { code, .. } => row(code, Class::Never),
        }
    }

    /// Returns the number on the wire.
    #[must_use]
    pub const fn code(self) -> ErrorCode {
        ErrorCode(self.row().code)
    }

    /// Returns what the client may do.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "the table has all others")]
    pub const fn retry(self) -> Retry {
        let number = match self {
            Self::Unknown { retry, .. } => retry,
            _ => self.row().class.number(),
        };
        match number {
            1 => Retry::SameId,
            2 => Retry::AfterLogIn,
            3 => Retry::Elsewhere,
            4 => Retry::AfterMs(self.argument()),
            _ => Retry::Never,
        }
    }

    /// Returns the argument on the wire; 0 if there is none.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others have none")]
    #[rustfmt::skip]
    pub const fn argument(self) -> u64 {
        match self {
            // Milliseconds, a number of signatures, or the position of a signature.
            Self::Busy(argument)
            | Self::NotReady(argument)
            | Self::WritesRefusedDiskFull(argument)
            | Self::NoMajority(argument)
            | Self::ConnectionLimit(argument)
            | Self::IndexAhead(argument)
            | Self::LogInDelayed(argument)
            | Self::ApprovalsMissing(argument)
            | Self::ApprovalInvalid(argument)
            | Self::ApproverRepeated(argument)
            | Self::ApproverUnknown(argument)

            // An attribute's number.
            | Self::AttributeTypeInvalid(argument)
            | Self::AttributeValueInvalid(argument)
            | Self::AttributeReadOnly(argument)
            | Self::AttributeSensitive(argument)
            | Self::AttributeRepeated(argument)
            | Self::TemplateIncomplete(argument)
            | Self::TemplateInconsistent(argument)

            // A mechanism's number, or that of the usage attribute which the key lacks.
            | Self::MechanismInvalid(argument)
            | Self::MechanismParameterInvalid(argument)
            | Self::MechanismNotApproved(argument)
            | Self::ParameterNotApproved(argument)
            | Self::KeyNotApproved(argument)
            | Self::KeyTypeInconsistent(argument)
            | Self::KeyFunctionNotPermitted(argument)
            | Self::WrappingKeyTypeInconsistent(argument)

            | Self::Unknown { argument, .. } => argument,
            _ => 0,
        }
    }

    /// Returns the three numbers of the wire: code, argument, retry class.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "the table has all others")]
    pub const fn to_wire(self) -> (u32, u64, u32) {
        let retry = match self {
            Self::Unknown { retry, .. } => retry,
            _ => self.row().class.number(),
        };
        (self.row().code, self.argument(), retry)
    }

    /// Decodes the three numbers. An unknown code becomes [`Error::Unknown`], which keeps its retry class.
    #[must_use]
    #[rustfmt::skip]
    #[expect(clippy::too_many_lines, reason = "the table of errors is data: one line each")]
    pub const fn from_wire(code: u32, argument: u64, retry: u32) -> Self {
        match code {
            // The request's form, and the HSM's condition.
            1 => Self::Malformed,
            2 => Self::UnknownRequest,
            3 => Self::VersionUnsupported,
            4 => Self::ClusterMismatch,
            5 => Self::FrameTooLarge,
            6 => Self::MessageTooLarge,
            7 => Self::Internal,
            8 => Self::SelfTestFailed,
            9 => Self::Busy(argument),
            10 => Self::ShuttingDown,
            11 => Self::NotReady(argument),
            12 => Self::WritesRefusedDiskFull(argument),
            13 => Self::WritesRefusedDiskFailed,
            14 => Self::NoMajority(argument),
            15 => Self::DeadlineExceeded,
            16 => Self::ConnectionLimit(argument),
            17 => Self::IndexAhead(argument),
            18 => Self::RequestIdReused,
            19 => Self::RequestTooOld,
            20 => Self::ClockSkew,
            21 => Self::HsmRemoved,
            32 => Self::MajorityNeeded,
            33 => Self::IsolatedTooLong,

            // The cluster's lifecycle, members and settings.
            40 => Self::NotInitialized,
            41 => Self::AlreadyInitialized,
            42 => Self::NotActivated,
            43 => Self::AlreadyActivated,
            44 => Self::CertificateInvalid,
            45 => Self::CertificateExpired,
            46 => Self::TrustAnchorInvalid,
            47 => Self::ActivationRefused,
            48 => Self::JoinInvalid,
            49 => Self::AdmissionRefused,
            50 => Self::HsmKnown,
            51 => Self::HsmNotFound,
            52 => Self::LastHsm,
            53 => Self::HsmLimit,
            184 => Self::HsmNeeded,
            56 => Self::EvidenceRefused,
            54 => Self::SettingInvalid,

            // Logins and users.
            60 => Self::LogInRequired,
            61 => Self::RoleRefused,
            62 => Self::PasswordIncorrect,
            63 => Self::PasswordLength,
            64 => Self::UserLocked,
            65 => Self::LogInDelayed(argument),
            66 => Self::AlreadyLoggedIn,
            67 => Self::TicketInvalid,
            68 => Self::UserNameInvalid,
            69 => Self::UserExists,
            70 => Self::UserNotFound,
            71 => Self::UserOwnsKeys,
            72 => Self::LastAdmin,
            73 => Self::UserLimit,
            74 => Self::ClientCertificateRequired,
            75 => Self::PasswordRequired,

            // Mutual TLS, zeroization, key attestation and replication.
            270 => Self::ClientAnchorInvalid,
            271 => Self::TrustAnchorLimit,
            272 => Self::TrustAnchorExists,
            273 => Self::TrustAnchorNotFound,
            274 => Self::TrustAnchorRequired,
            275 => Self::MtlsConnectionRequired,
            276 => Self::FirstAdminOnly,
            277 => Self::Zeroized,
            278 => Self::ZeroizeHosted,
            279 => Self::KeyNotAttestable,
            280 => Self::ReplicaInvalid,
            281 => Self::ReplicaUserMissing,

            // Objects and attributes.
            100 => Self::ObjectNotFound,
            101 => Self::KeyHandleInvalid,
            102 => Self::AttributeTypeInvalid(argument),
            103 => Self::AttributeValueInvalid(argument),
            104 => Self::AttributeReadOnly(argument),
            105 => Self::AttributeSensitive(argument),
            106 => Self::AttributeRepeated(argument),
            107 => Self::TemplateIncomplete(argument),
            108 => Self::TemplateInconsistent(argument),
            109 => Self::TemplateTooLong,
            110 => Self::ObjectTooLarge,
            111 => Self::ObjectLimit,
            112 => Self::ActionProhibited,
            113 => Self::NotOwner,
            114 => Self::SessionKeyVoid,
            115 => Self::CurveNotSupported,

            // Mechanisms and key use.
            140 => Self::MechanismInvalid(argument),
            141 => Self::MechanismParameterInvalid(argument),
            142 => Self::MechanismNotApproved(argument),
            143 => Self::KeyTypeInconsistent(argument),
            144 => Self::KeyFunctionNotPermitted(argument),
            145 => Self::KeySizeRange,
            146 => Self::KeyUnextractable,
            147 => Self::KeyNotWrappable,
            148 => Self::WrappingKeyTypeInconsistent(argument),
            149 => Self::WrappedKeyInvalid,
            150 => Self::WrappedKeyLength,
            151 => Self::DataLength,
            152 => Self::DataInvalid,
            153 => Self::EncryptedDataInvalid,
            154 => Self::EncryptedDataLength,
            155 => Self::SignatureInvalid,
            156 => Self::SignatureLength,
            157 => Self::PublicKeyInvalid,
            158 => Self::KeyWeak,
            159 => Self::StateInvalid,
            160 => Self::InvocationLimit,
            161 => Self::KeyExpired,
            162 => Self::ParameterNotApproved(argument),
            163 => Self::KeyNotApproved(argument),

            // Witnesses, backups and feature levels.
            194 => Self::WitnessKnown,
            195 => Self::IsWitness,
            204 => Self::RecipientsMissing,
            205 => Self::RecipientInvalid,
            206 => Self::WordRefused,
            207 => Self::BackupUnknown,
            208 => Self::BackupDamaged,
            209 => Self::ClusterPresent,
            210 => Self::ClusterMissing,
            211 => Self::ClusterRestored,
            214 => Self::FeatureLevel,
            215 => Self::HsmTooOld,
            216 => Self::MaskingKeyLimit,

            // Quorums and second factors.
            230 => Self::QuorumRequired,
            231 => Self::QuorumTokenUnknown,
            232 => Self::QuorumTokenUsed,
            233 => Self::QuorumTokenExpired,
            234 => Self::QuorumTokenMismatch,
            235 => Self::QuorumTokenForeign,
            236 => Self::QuorumTokenBound,
            237 => Self::QuorumTokenLimit,
            238 => Self::ApprovalsMissing(argument),
            239 => Self::ApprovalInvalid(argument),
            240 => Self::ApproverRepeated(argument),
            241 => Self::ApproverUnknown(argument),
            242 => Self::ApproverKeyInUse,
            243 => Self::ApproverKeyInvalid,
            244 => Self::RegistrationRefused,
            245 => Self::QuorumValueInvalid,
            246 => Self::TooFewApprovers,
            247 => Self::QuorumKeyConfined,
            248 => Self::ShareInvalid,
            249 => Self::MfaRequired,
            250 => Self::MfaRefused,
            251 => Self::TokenLifetimeInvalid,
            376 => Self::QuorumTokenUnbound,
            377 => Self::KeyOpeningInvalid,
            378 => Self::KeyOpeningLimit,

            // Attested custody.
            390 => Self::AttestedCustody,
            391 => Self::NotAttested,
            392 => Self::HostNotAccepted,
            393 => Self::AcceptListInvalid,
            394 => Self::AcceptListStale,

            // The provider.
            350 => Self::ProviderMissing,
            351 => Self::ProviderSignatureInvalid,
            352 => Self::CustomerCustody,
            353 => Self::BackupNotEscrowed,
            354 => Self::ClusterClosed,
            355 => Self::ProviderOnly,
            356 => Self::BackupChainEnded,

            // Pool hosts.
            360 => Self::HostClaimed,
            361 => Self::ClaimMismatch,
            362 => Self::ClaimStopped,
            363 => Self::ClaimInvalid,
            364 => Self::ClaimUnsuitable,
            365 => Self::NotPoolHost,
            366 => Self::RecipientNotNamed,

            _ => Self::Unknown { code, argument, retry },
        }
    }

    /// Returns one of each error that this version knows, in order of codes: for tables and tests.
    pub fn every() -> impl Iterator<Item = Self> {
        (0..1_000)
            .map(|code| Self::from_wire(code, 0, 0))
            .filter(|error| !matches!(error, Self::Unknown { .. }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_reads_back() {
        for error in Error::every() {
            let (code, argument, retry) = error.to_wire();
            assert_eq!(Error::from_wire(code, argument, retry), error);
            assert!(!error.to_string().is_empty());
        }
        assert_eq!(Error::every().count(), 165);
    }

    #[test]
    fn an_unknown_error_keeps_its_retry_class() {
        assert_eq!(Error::from_wire(9_999, 250, 4).retry(), Retry::AfterMs(250));
        assert_eq!(Error::from_wire(9_999, 0, 77).retry(), Retry::Never);
    }

    #[test]
    fn messages_name_the_attribute_or_mechanism() {
        assert_eq!(
            Error::AttributeReadOnly(0x103).to_string(),
            "the attribute sensitive cannot be set here, or not to this value"
        );
        assert!(Error::MechanismInvalid(0xdead).to_string().contains("0xdead"));
    }
}
