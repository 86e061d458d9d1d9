//! Commands: the entries of the replicated log, each sealed as a whole by the HSM that proposes it.
//!
//! A command carries its id, its proposer, the time, the author with role and epoch, and the request that it answers.
//! Its seal binds it to the cluster and incarnation. Disks and the network see only the sealed form, so nobody without
//! the masking key can read, forge or modify one. `apply` unseals and validates it ([`crate::apply`]).

pub(crate) mod audit_entry;
pub(crate) mod audit_export;
pub(crate) mod author;
pub(crate) mod authorization;
pub(crate) mod certificate;
pub(crate) mod custody;
pub(crate) mod discarded_objects;
pub(crate) mod feature_level;
pub(crate) mod join_request;
pub(crate) mod lifecycle;
pub(crate) mod masking;
pub(crate) mod members;
pub(crate) mod mtls;
pub(crate) mod objects;
pub(crate) mod provider;
pub(crate) mod quorum;
pub(crate) mod recipients;
pub(crate) mod replica;
pub(crate) mod required_feature;
pub(crate) mod restriction;
pub(crate) mod settings;
pub(crate) mod usage;
pub(crate) mod users;
pub(crate) mod zeroize;

use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_protocol::identity::{CommandId, Epoch, HsmId, LogInId, UserId};
use casemate_protocol::messages::provider::{Change as ProviderChange, Write};
use casemate_protocol::messages::{
    Answer, AuditExported, ChangeMtls, MtlsChange, NameRecipients, RenewCertificate, Reply,
};
use casemate_protocol::{Error, Role};
use prost::Message as _;

use self::author::Author;
use self::custody::CustodyChange;
use self::discarded_objects::DiscardedObjects;
use self::lifecycle::LifecycleChange;
use self::masking::MaskingChange;
use self::members::MemberChange;
use self::objects::ObjectCommand;
use self::quorum::QuorumChange;
use self::quorum::approval::Approvals;
use self::usage::UsageCounters;
use self::users::UserChange;
use crate::entropy::Time;
use crate::sealing::SealError;
use crate::sealing::keyring::Keyring;
use crate::sealing::purpose::Purpose;
use crate::state::retry_window::{self, RequestId};

const DOMAIN: &str = "casemate/command/v2";

/// The request that a command answers.
pub(crate) struct Request {
    pub(crate) id: RequestId,
    /// The digest by which a retry is recognized.
    pub(crate) digest: [u8; 32],
    /// The part of the reply that the proposer computed, such as the session half of a key pair, so that any HSM can
    /// answer a retry completely. It contains nothing that the client may not see.
    pub(crate) rest: Option<Answer>,
    pub(crate) approvals: Approvals,
}

pub(crate) struct Command {
    pub(crate) id: CommandId,
    pub(crate) proposer: HsmId,
    pub(crate) time: Time,
    pub(crate) author: Option<Author>,
    pub(crate) request: Option<Request>,
    pub(crate) change: Change,
}

/// An unsealed command.
pub(crate) struct OpenedCommand {
    pub(crate) command: Command,
    /// The version of the masking key under which the command was sealed.
    pub(crate) masking_version: u32,
}

/// What a command changes.
pub(crate) enum Change {
    /// The cluster's lifecycle, settings or feature level.
    Lifecycle(LifecycleChange),
    User(UserChange),
    /// Revokes a login permanently.
    LogOut {
        log_in: LogInId,
        /// When the login's ticket expires. The revocation is kept at least until then.
        until: Time,
    },
    Objects(ObjectCommand),
    /// Revokes the session objects that the proposer's clients have destroyed.
    Discarded(DiscardedObjects),
    Member(MemberChange),
    Masking(MaskingChange),
    /// The policy for client certificates.
    Mtls(MtlsChange),
    /// Erases the cluster.
    Zeroize,
    /// A key or user is copied to or from a clone.
    Replica(replica::ReplicaChange),
    /// The recipients that can decrypt backups.
    Recipients(Box<NameRecipients>),
    /// The cluster certificate, and perhaps the customer CA.
    Certificate(Box<RenewCertificate>),
    /// How far an audit log has been exported.
    AuditExported(AuditExported),
    /// Changes nothing, but records a rejection as the request's reply in the [retry
    /// window](crate::state::retry_window).
    Refused(Error),
    /// The proposer's usage counters.
    UsageCounters(UsageCounters),
    /// Quorum tokens and values, users' public keys, and sharing.
    Quorum(Box<QuorumChange>),
    /// A write by the provider that hosts the cluster.
    Provider(Box<ProviderChange>),
    /// An admission or an accept list, under attested custody.
    Custody(Box<CustodyChange>),
}

impl Command {
    /// Seals the command for the log.
    pub(crate) fn seal(&self, keyring: &Keyring) -> Vec<u8> {
        let mut writer = Writer::new(DOMAIN);
        writer.fixed(self.proposer.as_bytes()).u64(self.time.0);
        match &self.author {
            None => writer.u8(0),
            Some(author) => writer
                .u8(1)
                .fixed(author.user.as_bytes())
                .u32(author.role.number())
                .u64(author.epoch.0)
                .fixed(author.log_in.as_bytes()),
        };

        match &self.request {
            None => {
                writer.u8(0);
            }
            Some(request) => {
                if !request.approvals.is_empty() {
                    request.approvals.encode(writer.u8(3));
                }
                writer.u8(if request.rest.is_some() { 2 } else { 1 });
                retry_window::encode_id(&request.id, &mut writer);
                writer.fixed(&request.digest);
                if let Some(rest) = &request.rest {
                    writer.bytes(&Reply::new(rest.clone()).encode_to_vec());
                }
            }
        }

        self.change.encode(&mut writer);
        let plaintext = ::zeroize::Zeroizing::new(writer.finish());
        keyring.seal(Purpose::Log, self.id.as_bytes(), &plaintext)
    }

    pub(crate) fn open(keyring: &Keyring, entry: &[u8]) -> Result<OpenedCommand, SealError> {
        let opened = keyring.open(Purpose::Log, entry)?;
        let id = CommandId::try_from(opened.fields.as_slice()).map_err(|_error| SealError::Form)?;
        // The seal is authentic, so a command that does not decode comes from a newer version.
        let command = Self::read(id, opened.plaintext.expose());
        let command = command.map_err(|_error: CanonicalError| SealError::Newer)?;
        Ok(OpenedCommand { command, masking_version: opened.version })
    }

    fn read(id: CommandId, plaintext: &[u8]) -> Result<Self, CanonicalError> {
        let mut reader = Reader::new(plaintext, DOMAIN)?;
        let proposer = HsmId::from_bytes(reader.fixed()?);
        let time = Time(reader.u64()?);

        let author = match reader.u8()? {
            0 => None,
            1 => Some(Author {
                user: UserId::from_bytes(reader.fixed()?),
                role: Role::from_number(reader.u32()?).ok_or(CanonicalError::Value)?,
                epoch: Epoch(reader.u64()?),
                log_in: LogInId::from_bytes(reader.fixed()?),
            }),
            _ => return Err(CanonicalError::Value),
        };

        let (approvals, form) = match reader.u8()? {
            3 => (Approvals::decode(&mut reader)?, reader.u8()?),
            form => (Approvals::default(), form),
        };
        let request = match form {
            0 => None,
            form @ (1 | 2) => {
                let id = retry_window::decode_id(&mut reader)?;
                let digest = reader.fixed()?;
                let rest = if form == 2 { Some(read_rest(reader.bytes()?)?) } else { None };
                Some(Request { id, digest, rest, approvals })
            }
            _ => return Err(CanonicalError::Value),
        };

        let change = Change::decode(&mut reader)?;
        reader.finish()?;
        Ok(Self { id, proposer, time, author, request, change })
    }
}

fn read_rest(bytes: &[u8]) -> Result<Answer, CanonicalError> {
    let rest = Reply::decode(bytes).ok().and_then(|reply| reply.answer);
    rest.ok_or(CanonicalError::Value)
}

impl Change {
    /// Whether the change may revoke access. Its reply then waits until the other HSMs have applied it, and lists those
    /// that may not have.
    pub(crate) const fn revokes(&self) -> bool {
        match self {
            Self::LogOut { .. } | Self::Certificate(_) => true,
            Self::Mtls(_) | Self::Zeroize => true,
            Self::AuditExported(_) | Self::Replica(_) => false,
            Self::User(change) => {
                matches!(
                    change,
                    UserChange::Password { .. }
                        | UserChange::EndOverlap { .. }
                        | UserChange::Delete { .. }
                        | UserChange::Restrict { .. }
                )
            }
            Self::Objects(command) => matches!(
                command,
                ObjectCommand::Replace { .. }
                    | ObjectCommand::Destroy { .. }
                    | ObjectCommand::SessionFloor { .. }
            ),
            Self::Quorum(change) => change.revokes(),
            Self::Custody(change) => matches!(**change, CustodyChange::SetList(_)),
            Self::Lifecycle(change) => matches!(change, LifecycleChange::Settings(_)),
            // A removed HSM serves no more requests, so there is nothing to wait for.
            Self::Member(_) | Self::Masking(_) | Self::Provider(_) => false,
            // The clients have their replies already.
            Self::Discarded(_) => false,
            // A backup starts with a ReadIndex, so it sees the current recipients anyway.
            Self::Recipients(_) | Self::Refused(_) | Self::UsageCounters(_) => false,
        }
    }

    fn encode(&self, writer: &mut Writer) {
        match self {
            Self::Lifecycle(change) => {
                writer.u8(1);
                change.encode(writer);
            }
            Self::User(change) => {
                writer.u8(2);
                change.encode(writer);
            }
            Self::LogOut { log_in, until } => {
                writer.u8(3).fixed(log_in.as_bytes()).u64(until.0);
            }
            Self::Objects(command) => {
                writer.u8(4);
                command.encode(writer);
            }
            Self::Member(change) => {
                writer.u8(5);
                change.encode(writer);
            }
            Self::Masking(change) => {
                writer.u8(51);
                change.encode(writer);
            }
            Self::Mtls(change) => {
                writer.u8(130).bytes(&ChangeMtls { change: Some(change.clone()) }.encode_to_vec());
            }
            Self::Replica(change) => change.encode(writer.u8(132)),
            Self::Zeroize => {
                writer.u8(131);
            }
            Self::Recipients(request) => {
                writer.u8(48).bytes(&request.encode_to_vec());
            }
            Self::Provider(change) => {
                let write = Write { change: Some((**change).clone()) };
                writer.u8(100).bytes(&write.encode_to_vec());
            }
            Self::Certificate(request) => {
                writer.u8(80).bytes(&request.encode_to_vec());
            }
            Self::AuditExported(export) => {
                writer.u8(81).u32(export.log).u64(export.number);
            }
            Self::Refused(error) => {
                let (code, argument, retry) = error.to_wire();
                writer.u8(52).u32(code).u64(argument).u32(retry);
            }
            Self::UsageCounters(counters) => {
                writer.u8(53);
                counters.encode(writer);
            }
            Self::Quorum(change) => change.encode(writer.u8(54)),
            Self::Discarded(objects) => objects.encode(writer.u8(55)),
            Self::Custody(change) => change.encode(writer.u8(110)),
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        match reader.u8()? {
            1 => LifecycleChange::decode(reader).map(Self::Lifecycle),
            2 => UserChange::decode(reader).map(Self::User),
            3 => {
                let log_in = LogInId::from_bytes(reader.fixed()?);
                Ok(Self::LogOut { log_in, until: Time(reader.u64()?) })
            }
            4 => ObjectCommand::decode(reader).map(Self::Objects),
            5 => MemberChange::decode(reader).map(Self::Member),
            51 => MaskingChange::decode(reader).map(Self::Masking),
            130 => ChangeMtls::decode(reader.bytes()?)
                .ok()
                .and_then(|request| request.change.map(Self::Mtls))
                .ok_or(CanonicalError::Value),
            131 => Ok(Self::Zeroize),
            132 => replica::ReplicaChange::decode(reader).map(Self::Replica),
            48 => NameRecipients::decode(reader.bytes()?)
                .map(|request| Self::Recipients(Box::new(request)))
                .map_err(|_error: prost::DecodeError| CanonicalError::Value),
            80 => RenewCertificate::decode(reader.bytes()?)
                .map(|request| Self::Certificate(Box::new(request)))
                .map_err(|_error: prost::DecodeError| CanonicalError::Value),
            81 => {
                Ok(Self::AuditExported(AuditExported { log: reader.u32()?, number: reader.u64()? }))
            }
            52 => Ok(Self::Refused(Error::from_wire(reader.u32()?, reader.u64()?, reader.u32()?))),
            53 => UsageCounters::decode(reader).map(Self::UsageCounters),
            54 => QuorumChange::decode(reader).map(Box::new).map(Self::Quorum),
            55 => DiscardedObjects::decode(reader).map(Self::Discarded),
            110 => CustodyChange::decode(reader).map(Box::new).map(Self::Custody),
            100 => Write::decode(reader.bytes()?)
                .ok()
                .and_then(|write| Some(Self::Provider(Box::new(write.change?))))
                .ok_or(CanonicalError::Value),
            _ => Err(CanonicalError::Value),
        }
    }
}
