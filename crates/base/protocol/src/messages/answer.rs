//! The body of a reply.

use prost::Oneof;

#[cfg(doc)]
use super::{Ask, QuorumAsk};
use super::{
    Attested, Attributes, AuditLog, BackupPiece, Csr, Custody, Data, Empty, Encapsulated, Found,
    JoinRequests, KeyAttestation, LastSelfTest, LoggedIn, MadeObject, MadePair, MemberEvidence,
    Members, MtlsPolicy, QuorumSettings, QuorumTokens, Restored, SelfTestReport, Settings, Status,
    User, UserReview, Users, WireError, host, provider,
};

/// The body of a reply.
#[derive(Clone, PartialEq, Oneof)]
#[prost(skip_debug)]
pub enum Answer {
    /// The request failed.
    #[prost(message, tag = "2")]
    Error(WireError),
    /// The request succeeded, with no result.
    #[prost(message, tag = "3")]
    Done(Empty),
    /// See [`Ask::Status`].
    #[prost(message, boxed, tag = "10")]
    Status(Box<Status>),
    /// See [`Ask::Csr`].
    #[prost(message, tag = "11")]
    Csr(Csr),
    /// See [`Ask::LogIn`].
    #[prost(message, tag = "12")]
    LoggedIn(LoggedIn),
    /// A user.
    #[prost(message, tag = "13")]
    User(User),
    /// All users.
    #[prost(message, tag = "14")]
    Users(Users),
    /// A new object, or a modified session object.
    #[prost(message, tag = "15")]
    Made(MadeObject),
    /// A new key pair.
    #[prost(message, tag = "16")]
    PairMade(MadePair),
    /// Attributes of an object.
    #[prost(message, tag = "17")]
    Attributes(Attributes),
    /// A page of a search.
    #[prost(message, tag = "18")]
    Found(Found),
    /// A number.
    #[prost(uint64, tag = "19")]
    Number(u64),
    /// An operation's output.
    #[prost(message, tag = "20")]
    Data(Data),
    /// See [`Ask::Encapsulate`].
    #[prost(message, tag = "21")]
    Encapsulated(Encapsulated),
    /// See [`Ask::Settings`].
    #[prost(message, tag = "22")]
    Settings(Settings),
    /// See [`Ask::ListJoining`].
    #[prost(message, tag = "23")]
    JoinRequests(JoinRequests),
    /// See [`Ask::Members`].
    #[prost(message, tag = "30")]
    Members(Members),
    /// See [`Ask::BackUp`].
    #[prost(message, tag = "38")]
    BackupPiece(BackupPiece),
    /// See [`Ask::Restore`].
    #[prost(message, tag = "40")]
    Restored(Restored),
    /// See [`Ask::MtlsPolicy`].
    #[prost(message, tag = "60")]
    MtlsPolicy(MtlsPolicy),
    /// See [`Ask::SelfTest`].
    #[prost(message, tag = "61")]
    SelfTest(SelfTestReport),
    /// See [`Ask::LastSelfTest`].
    #[prost(message, tag = "64")]
    LastSelfTest(LastSelfTest),
    /// See [`Ask::AttestKey`].
    #[prost(message, tag = "62")]
    KeyAttestation(KeyAttestation),
    /// See [`Ask::ExportReplica`].
    #[prost(bytes, tag = "63")]
    Replica(Vec<u8>),
    /// See [`Ask::Attest`].
    #[prost(message, boxed, tag = "70")]
    Attested(Box<Attested>),
    /// See [`Ask::Custody`].
    #[prost(message, tag = "71")]
    Custody(Custody),
    /// See [`Ask::AttestMember`].
    #[prost(message, boxed, tag = "72")]
    MemberEvidence(Box<MemberEvidence>),
    /// See [`Ask::ReviewUser`].
    #[prost(message, tag = "73")]
    UserReview(UserReview),
    /// See [`provider::Operation::Health`].
    #[prost(message, boxed, tag = "100")]
    Health(Box<provider::Health>),
    /// See [`provider::Change::Rewrap`].
    #[prost(bytes, tag = "101")]
    Rewrapped(Vec<u8>),
    /// See [`provider::Operation::ListDrilled`].
    #[prost(message, tag = "102")]
    DrilledKeys(provider::DrilledKeys),
    /// See [`host::Operation::Describe`].
    #[prost(message, boxed, tag = "110")]
    Host(Box<host::Host>),
    /// See [`super::admission::Request::describe`].
    #[prost(message, tag = "120")]
    Admission(super::admission::Admission),
    /// See [`Ask::ReadAuditLog`] and [`Ask::ReadKeyUse`].
    #[prost(message, tag = "41")]
    AuditLog(AuditLog),
    /// An encoded [`crate::quorum::Statement`].
    #[prost(bytes, tag = "50")]
    Statement(Vec<u8>),
    /// See [`QuorumAsk::ListTokens`].
    #[prost(message, tag = "51")]
    QuorumTokens(QuorumTokens),
    /// See [`QuorumAsk::Settings`].
    #[prost(message, tag = "52")]
    QuorumSettings(QuorumSettings),
}
