//! The protobuf schema of the client port.
//!
//! After the hellos ([`ClientHello`], [`ServerHello`]), a client sends [`Request`]s, each with one
//! [`Ask`], and the HSM sends a [`Reply`] with an [`Answer`] to each. The provider port has its own
//! requests, in [`provider`], [`host`] and [`admission`].
//!
//! Field numbers are permanent. A request with an unknown field is rejected ([`decode_request`]), because it would be
//! only partly understood; unknown fields in a reply are ignored. The caller's identity comes from the connection's
//! login, never from a request.
//!
//! Messages that carry passwords, tickets or key material do not implement `Debug`.

use bytes::Bytes;
use prost::{Message, Oneof};

use crate::error::Error;
use crate::template::Template;

pub mod admission;
mod answer;
mod ask;
mod assurance;
mod audit;
mod backup;
mod certificate;
mod cluster;
mod custody;
mod hello;
pub mod host;
mod members;
mod mtls;
mod objects;
mod operations;
mod parameters;
mod pin;
pub mod provider;
mod quorum;
mod replica;
mod users;

pub use answer::Answer;
pub use assurance::{AttestKey, KeyAttestation, LastSelfTest, SelfTestReport};
pub use audit::{
    AuditEntry, AuditExported, AuditHead, AuditLog, AuditLogKind, AuditLogStatus, AuditOperation,
};
pub use backup::{
    BACKUP_FORMAT, BackUp, BackupEnd, BackupHeader, BackupPiece, CustomersWord, NameRecipients,
    Recipient, Restore, Restored, SealedKey,
};
pub use certificate::RenewCertificate;
pub use cluster::{
    Activate, ChangeSettings, Csr, HsmStatus, Initialize, JoinPolicy, Majority, Measurements,
    Register, Registers, Settings, Status,
};
pub use custody::{
    Attest, AttestMember, Attested, Creation, Custody, HostEvidence, MemberEvidence, MemberView,
    ViewedMember, ViewedRecipient,
};
pub use hello::{ClientHello, Lifecycle, ServerHello};
pub use members::{
    AddHsm, Challenge, Evidence, Handover, JoinAnswer, JoinRequest, JoinRequests, Joining, Member,
    Members, PeerHello, RemoveHsm, Seat, SeatedMember, Standing, WitnessHeard,
};
pub use mtls::{ChangeMtls, MtlsChange, MtlsPolicy, TrustAnchor};
pub use objects::{
    AttributeAnswer, Attributes, FindObjects, FollowUp, Found, FoundObject, GenerateKey,
    GenerateKeyPair, GetAttributes, MadeObject, MadePair, ObjectAndTemplate, ObjectReference,
};
pub use operations::{Data, DeriveKey, Encapsulated, Operation, Part, UnwrapKey, Verify, WrapKey};
pub use parameters::{
    CbcData, Counter, CounterKdf, CounterKdfField, Ecdh, Eddsa, Envelope, Gcm, Hkdf, MechanismUse,
    MlDsa, Oaep, Parameter, Pbkdf2, Pss, RsaAes,
};
pub use pin::{NumberedAsk, Pin, PinnedRequest, Pins};
pub use quorum::{
    Approval, ApproverSignature, ChangeUserKeys, HsmReplacement, KeyOpening, LoginChallenge,
    QuorumAsk, QuorumRequest, QuorumSettings, QuorumToken, QuorumTokens, QuorumValue, ShareObject,
    TokenRequest,
};
pub use replica::{ExportReplica, ReplicaSubject};
pub use users::{
    ChangePassword, ContinueLogIn, CreateUser, ExposedKey, LogIn, LoggedIn, NamedUser,
    OverlapPassword, UseTicket, User, UserReview, Users,
};

/// The oldest version of the protocol that this build speaks.
pub const PROTOCOL_MIN: u32 = 3;

/// The newest version of the protocol that this build speaks.
pub const PROTOCOL_MAX: u32 = 3;

/// One request.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Request {
    /// The index token of the newest state that the client has seen ([`Reply::index`]), if this HSM may be behind it.
    #[prost(bytes = "vec", tag = "1")]
    pub seen: Vec<u8>,
    /// The client's remaining timeout in milliseconds; 0 if unspecified.
    #[prost(uint64, tag = "2")]
    pub wait_ms: u64,
    /// Whether this is a retry. The rejection of a retried write is itself logged, so that no earlier attempt can take
    /// effect after it.
    #[prost(bool, tag = "3")]
    pub repeated: bool,
    /// Signed quorum tokens, or the second factor of a login. The HSM ignores those that it does not need.
    #[prost(message, repeated, tag = "4")]
    pub approvals: Vec<Approval>,
    /// The operation.
    #[prost(
        oneof = "Ask",
        tags = "10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 26, 30, 31, 32, 33, 34, 35, 36, 37, 38, 39, 40, 41, 42, 43, 44, 45, 46, 47, 48, 49, 50, 51, 52, 53, 54, 55, 56, 57, 58, 59, 62, 63, 64, 65, 67, 68, 69, 70, 80, 81, 82, 90, 91, 92, 110, 111, 112, 113, 114, 115, 116, 117, 120, 121, 122, 123"
    )]
    pub ask: Option<Ask>,
}

/// A request's operation.
#[derive(Clone, PartialEq, Oneof)]
#[prost(skip_debug)]
pub enum Ask {
    /// Does nothing, to measure latency. Answered by [`Answer::Done`].
    #[prost(message, tag = "10")]
    Ping(Empty),
    /// Answered by [`Answer::Status`]; needs no login.
    #[prost(message, tag = "11")]
    Status(Empty),
    /// Answered by [`Answer::Csr`]; needs no login.
    #[prost(message, tag = "12")]
    Csr(Empty),
    /// Installs the cluster certificate. Answered by [`Answer::Done`].
    #[prost(message, tag = "13")]
    Initialize(Initialize),
    /// Sets the first admin's password. Answered by [`Answer::Done`].
    #[prost(message, tag = "14")]
    Activate(Activate),
    /// Answered by [`Answer::Settings`]; needs no login.
    #[prost(message, tag = "15")]
    Settings(Empty),
    /// Lists this HSM's pending join requests. Answered by [`Answer::JoinRequests`].
    #[prost(message, tag = "16")]
    ListJoining(Empty),
    /// Admits an HSM. Answered by [`Answer::Done`].
    #[prost(message, tag = "17")]
    AddHsm(AddHsm),
    /// Removes an HSM. Answered by [`Answer::Done`].
    #[prost(message, tag = "18")]
    RemoveHsm(RemoveHsm),
    /// Answered by [`Answer::Settings`].
    #[prost(message, tag = "19")]
    ChangeSettings(ChangeSettings),
    /// Answered by [`Answer::LoggedIn`].
    #[prost(message, tag = "20")]
    LogIn(LogIn),
    /// Logs in by ticket, or renews it. Answered by [`Answer::LoggedIn`].
    #[prost(message, tag = "21")]
    UseTicket(UseTicket),
    /// Ends the login, and invalidates its tickets and session keys. Answered by [`Answer::Done`].
    #[prost(message, tag = "22")]
    LogOut(Empty),
    /// Logs this connection out at once, and ends the login within a second, unless the client logs in again on this
    /// HSM first. The same login then resumes, so it must have no session objects. Answered by [`Answer::Done`].
    #[prost(message, tag = "39")]
    SuspendLogIn(Empty),
    /// Checks the logged-in user's password. Answered by [`Answer::Done`].
    #[prost(string, tag = "23")]
    ConfirmPassword(String),
    /// Lists the HSMs, and says whether this one accepts writes. It never waits, so it doubles as a health check.
    /// Answered by [`Answer::Members`]; needs no login.
    #[prost(message, tag = "24")]
    Members(Empty),
    /// Waits up to about a second until every connected HSM has applied what this one has. Answered by
    /// [`Answer::Done`], with the rest in [`Reply::unconfirmed`]; needs no login.
    #[prost(message, tag = "26")]
    Settle(Empty),
    /// Answered by [`Answer::User`].
    #[prost(message, tag = "30")]
    CreateUser(CreateUser),
    /// Answered by [`Answer::Users`].
    #[prost(message, tag = "31")]
    ListUsers(Empty),
    /// Changes one's own password or, by an admin, another's. Answered by [`Answer::User`].
    #[prost(message, tag = "32")]
    ChangePassword(ChangePassword),
    /// Answered by [`Answer::User`].
    #[prost(message, tag = "33")]
    DeleteUser(NamedUser),
    /// Permanently limits a crypto user to what a KMS key store needs. Answered by [`Answer::User`].
    #[prost(message, tag = "34")]
    RestrictUser(NamedUser),
    /// Answered by [`Answer::UserReview`].
    #[prost(message, tag = "35")]
    ReviewUser(NamedUser),
    /// Answered by [`Answer::LoggedIn`]: with the earlier login's secret if that login and its session objects
    /// continue, and otherwise as [`Ask::LogIn`] is.
    #[prost(message, tag = "36")]
    ContinueLogIn(ContinueLogIn),
    /// Answered as [`Ask::ChangePassword`] is. It ends an earlier overlap of the same user.
    #[prost(message, tag = "37")]
    OverlapPassword(OverlapPassword),
    /// Revokes one's own old password or, by an admin, another's. Answered by [`Answer::User`].
    #[prost(message, tag = "38")]
    EndPasswordOverlap(NamedUser),
    /// Generates a secret key. Answered by [`Answer::Made`].
    #[prost(message, tag = "40")]
    GenerateKey(GenerateKey),
    /// Generates a key pair. Answered by [`Answer::PairMade`].
    #[prost(message, tag = "41")]
    GenerateKeyPair(GenerateKeyPair),
    /// Creates an object from given values. Answered by [`Answer::Made`].
    #[prost(message, tag = "42")]
    CreateObject(Template),
    /// Answered by [`Answer::Made`].
    #[prost(message, tag = "43")]
    CopyObject(ObjectAndTemplate),
    /// Answered by [`Answer::Done`].
    #[prost(message, tag = "44")]
    DestroyObject(ObjectReference),
    /// Destroys a session object without waiting for a write. Answered by [`Answer::Number`], with a [`FollowUp`].
    #[prost(message, tag = "49")]
    DiscardObject(ObjectReference),
    /// Answered by [`Answer::Done`] for token objects, by [`Answer::Made`] for session objects.
    #[prost(message, tag = "45")]
    SetAttributes(ObjectAndTemplate),
    /// Answered by [`Answer::Attributes`].
    #[prost(message, tag = "46")]
    GetAttributes(GetAttributes),
    /// Searches token objects. Answered by [`Answer::Found`].
    #[prost(message, tag = "47")]
    FindObjects(FindObjects),
    /// Answered by [`Answer::Number`]: an object's approximate size in bytes.
    #[prost(message, tag = "48")]
    ObjectSize(ObjectReference),
    /// Answered by [`Answer::Data`] (a signature or a state), [`Data::state`] between parts.
    #[prost(message, tag = "50")]
    Sign(Operation),
    /// Answered by [`Answer::Done`], or by [`Answer::Data`] between parts.
    #[prost(message, tag = "51")]
    Verify(Verify),
    /// Answered by [`Answer::Data`].
    #[prost(message, tag = "52")]
    Encrypt(Operation),
    /// Answered by [`Answer::Data`].
    #[prost(message, tag = "53")]
    Decrypt(Operation),
    /// Answered by [`Answer::Data`].
    #[prost(message, tag = "54")]
    WrapKey(WrapKey),
    /// Answered by [`Answer::Made`].
    #[prost(message, tag = "55")]
    UnwrapKey(UnwrapKey),
    /// Answered by [`Answer::Made`].
    #[prost(message, tag = "56")]
    DeriveKey(DeriveKey),
    /// Answered by [`Answer::Encapsulated`].
    #[prost(message, tag = "57")]
    Encapsulate(DeriveKey),
    /// Answered by [`Answer::Made`].
    #[prost(message, tag = "58")]
    Decapsulate(UnwrapKey),
    /// Generates up to [`crate::limits::RANDOM_BYTES_MAX`] random bytes. Answered by [`Answer::Data`].
    #[prost(uint64, tag = "59")]
    Random(u64),
    /// Answered by [`Answer::BackupPiece`].
    #[prost(message, tag = "62")]
    BackUp(BackUp),
    /// Answered by [`Answer::Done`].
    #[prost(message, tag = "63")]
    NameRecipients(NameRecipients),
    /// Asks an empty HSM for its identity. Answered by [`Answer::JoinRequests`], with one entry.
    #[prost(message, tag = "64")]
    Module(Empty),
    /// Answered by [`Answer::Done`], and at the end by [`Answer::Restored`].
    #[prost(message, tag = "65")]
    Restore(Restore),
    /// Raises the feature level to the highest that all HSMs support. Answered by [`Answer::Done`].
    #[prost(message, tag = "67")]
    RaiseFeatureLevel(Empty),
    /// Requests a new masking key, which the leader then generates. Answered by [`Answer::Done`].
    #[prost(message, tag = "68")]
    RotateMaskingKey(Empty),
    /// Reads a page of the audit log after this entry number. Answered by [`Answer::AuditLog`].
    #[prost(uint64, tag = "69")]
    ReadAuditLog(u64),
    /// Like [`Ask::ReadAuditLog`], for the key use log.
    #[prost(uint64, tag = "70")]
    ReadKeyUse(u64),
    /// Answered by [`Answer::MtlsPolicy`]; needs no login.
    #[prost(message, tag = "110")]
    MtlsPolicy(Empty),
    /// Answered by [`Answer::MtlsPolicy`].
    #[prost(message, tag = "111")]
    ChangeMtls(ChangeMtls),
    /// Erases every key on every HSM. Carries the cluster's id as a confirmation.
    #[prost(bytes, tag = "112")]
    Zeroize(Vec<u8>),
    /// Runs this HSM's self-tests. Answered by [`Answer::SelfTest`]; needs no login.
    #[prost(message, tag = "113")]
    SelfTest(Empty),
    /// Answered by [`Answer::LastSelfTest`]; needs no login.
    #[prost(message, tag = "117")]
    LastSelfTest(Empty),
    /// Answered by [`Answer::KeyAttestation`].
    #[prost(message, tag = "114")]
    AttestKey(AttestKey),
    /// Answered by [`Answer::Replica`].
    #[prost(message, tag = "115")]
    ExportReplica(ExportReplica),
    /// Imports an [`Answer::Replica`]. Answered by [`Answer::Made`] or [`Answer::User`].
    #[prost(bytes, tag = "116")]
    ImportReplica(Vec<u8>),
    /// Installs a new cluster certificate.
    #[prost(message, tag = "80")]
    RenewCertificate(RenewCertificate),
    /// Like [`Ask::ReadAuditLog`], for the login log.
    #[prost(uint64, tag = "81")]
    ReadLoginLog(u64),
    /// Records how far an audit log has been exported.
    #[prost(message, tag = "82")]
    AuditExported(AuditExported),
    /// Quorum tokens and values, and users' public keys.
    #[prost(message, tag = "90")]
    Quorum(QuorumRequest),
    /// Answered by [`Answer::Done`].
    #[prost(message, tag = "91")]
    ShareObject(ShareObject),
    /// Answered by [`Answer::Attested`]; needs no login.
    #[prost(message, tag = "120")]
    Attest(Attest),
    /// Answered by [`Answer::Custody`]; needs no login.
    #[prost(message, tag = "121")]
    Custody(Empty),
    /// Replaces the accept list with a newer signed one. Answered by [`Answer::Done`].
    #[prost(bytes, tag = "122")]
    SetAcceptList(Vec<u8>),
    /// Answered by [`Answer::MemberEvidence`].
    #[prost(message, tag = "123")]
    AttestMember(AttestMember),
    /// Answered as the request that it wraps. From protocol version 3.
    #[prost(message, tag = "92")]
    Pinned(PinnedRequest),
}

/// Nothing.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Empty {}

/// One reply.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Reply {
    /// The index token of the state that the request saw. With [`Answer::Data`], it is sent only if it has changed on
    /// this connection.
    #[prost(bytes = "vec", tag = "1")]
    pub index: Vec<u8>,
    /// The result or the error.
    #[prost(
        oneof = "Answer",
        tags = "2, 3, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 30, 38, 40, 41, 50, 51, 52, 60, 61, 62, 63, 64, 70, 71, 72, 73, 100, 101, 102, 110, 120"
    )]
    pub answer: Option<Answer>,
    /// The unreachable HSMs (10 bytes each) that may not have applied this request's revocation yet.
    #[prost(bytes = "vec", repeated, tag = "25")]
    pub unconfirmed: Vec<Vec<u8>>,
    /// With a refusal for lack of approval: the token that would allow exactly this request.
    #[prost(message, optional, boxed, tag = "26")]
    pub needed_token: Option<Box<TokenRequest>>,
}

/// An error in three numbers ([`crate::Error::to_wire`]).
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WireError {
    /// The number of the error.
    #[prost(uint32, tag = "1")]
    pub code: u32,
    /// Its argument.
    #[prost(uint64, tag = "2")]
    pub argument: u64,
    /// Its retry class.
    #[prost(uint32, tag = "3")]
    pub retry: u32,
}

impl From<Error> for WireError {
    fn from(error: Error) -> Self {
        let (code, argument, retry) = error.to_wire();
        Self { code, argument, retry }
    }
}

impl From<WireError> for Error {
    fn from(error: WireError) -> Self {
        Self::from_wire(error.code, error.argument, error.retry)
    }
}

/// Decodes a request, and rejects unknown, repeated or non-minimal fields.
///
/// Such a field makes the input longer than the decoded request's own encoding, so comparing the
/// two lengths detects it.
///
/// # Errors
/// [`Error::Malformed`], or [`Error::UnknownRequest`] for an unknown operation.
pub fn decode_request(bytes: Bytes) -> Result<Request, Error> {
    let length = bytes.len();
    let request = Request::decode(bytes).map_err(|_error: prost::DecodeError| Error::Malformed)?;

    match request.ask {
        None => Err(Error::UnknownRequest),
        Some(_) if request.encoded_len() != length => Err(Error::Malformed),
        Some(_) if !quorum::within_limits(&request.approvals) => Err(Error::MessageTooLarge),
        Some(_) => Ok(request),
    }
}

impl Reply {
    /// Creates a reply.
    #[must_use]
    pub const fn new(answer: Answer) -> Self {
        Self {
            index: Vec::new(),
            answer: Some(answer),
            unconfirmed: Vec::new(),
            needed_token: None,
        }
    }

    /// Creates a reply that reports success.
    #[must_use]
    pub const fn done() -> Self {
        Self::new(Answer::Done(Empty {}))
    }

    /// Creates an error reply.
    #[must_use]
    pub fn error(error: Error) -> Self {
        Self::new(Answer::Error(error.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sign() -> Request {
        let operation = Operation {
            key: Some(ObjectReference { number: 7, session: Bytes::new() }),
            mechanism: Some(MechanismUse { mechanism: 0x1041, parameter: None }),
            data: Bytes::from_static(&[1; 32]),
            part: 0,
            state: Bytes::new(),
            ..Operation::default()
        };
        Request { ask: Some(Ask::Sign(operation)), ..Request::default() }
    }

    /// A listed tag without a variant would let any client cause a panic.
    #[test]
    fn every_tag_is_a_request_or_refused() {
        for tag in 1..=2_000_u32 {
            for kind in [0, 2] {
                let mut bytes = Vec::new();
                prost::encoding::encode_varint(u64::from(tag << 3 | kind), &mut bytes);
                bytes.push(0);
                drop(decode_request(bytes.into()));
            }
        }
    }

    #[test]
    fn a_request_reads_back() {
        let bytes = sign().encode_to_vec();
        assert!(decode_request(bytes.into()).is_ok_and(|request| request == sign()));
    }

    #[test]
    fn unknown_and_repeated_fields_are_refused() {
        let mut bytes = sign().encode_to_vec();
        bytes.extend_from_slice(&[0x98, 0x06, 0x01]);
        assert!(decode_request(bytes.into()).is_err_and(|error| error == Error::Malformed));
        let mut twice = sign().encode_to_vec();
        twice.extend_from_slice(&sign().encode_to_vec());
        assert!(decode_request(twice.into()).is_err_and(|error| error == Error::Malformed));
        assert!(decode_request(Bytes::new()).is_err_and(|error| error == Error::UnknownRequest));
        assert!(decode_request(Bytes::from_static(&[0xff])).is_err());
    }

    #[test]
    fn an_error_crosses_the_wire() {
        let Some(Answer::Error(wire)) = Reply::error(Error::Busy(40)).answer else { panic!() };
        assert_eq!(Error::from(wire), Error::Busy(40));
    }
}
