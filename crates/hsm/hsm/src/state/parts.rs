//! Snapshot parts: state added by feature levels, encoded after the fields of the first release.
//!
//! ```text
//! parts = level (u32) ‖ count (u32) ‖ (number (u32) ‖ length (u32) ‖ bytes)*
//! ```
//!
//! Parts are written from level 1 on ([`crate::state::features`]). At level 0 all are empty, and a snapshot keeps its
//! original format. A part number is never reused, and an empty part is omitted.

use std::sync::Arc;

use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_protocol::messages::{AuditLogKind, MtlsPolicy};
use prost::Message as _;

use super::audit::AuditLog;
use super::cluster::Activation;
use super::custody::Custody;
use super::internal_commands::InternalCommands;
use super::login::delays::Delays;
use super::login::kept::KeptLogIns;
use super::masking::Masking;
use super::objects::gcm_usage::GcmUsage;
use super::provider::Binding;
use super::public_scope::PublicScope;
use super::quorum::Quorum;
use super::quorum::permits::Permits;
use super::{State, features, recipients};
use crate::entropy::Time;

/// The numbers of the parts.
mod number {
    pub(crate) const MASKING: u32 = 1;
    pub(crate) const INTERNAL_COMMANDS: u32 = 2;
    pub(crate) const MAJORITY: u32 = 3;
    pub(crate) const RECIPIENTS: u32 = 4;
    pub(crate) const GUESSES: u32 = 5;
    pub(crate) const AUDIT: u32 = 6;
    pub(crate) const KEPT_LOG_INS: u32 = 7;
    pub(crate) const DELAYS: u32 = 8;
    pub(crate) const ACTIVATION: u32 = 9;
    pub(crate) const KEY_USE: u32 = 10;
    pub(crate) const AUDITS_KEY_USE: u32 = 11;
    pub(crate) const GCM_USAGE: u32 = 12;
    pub(crate) const QUORUM: u32 = 13;
    /// Written after `QUORUM`, which it completes.
    pub(crate) const PERMITS: u32 = 152;
    pub(crate) const PREVIOUS_CERTIFICATE: u32 = 80;
    pub(crate) const LOGIN_LOG: u32 = 81;
    /// Written after the logs to which it refers.
    pub(crate) const AUDIT_EXPORTS: u32 = 82;
    pub(super) const PROVIDER: u32 = 100;
    pub(super) const CUSTODY: u32 = 110;
    pub(super) const RESTRICTED_USERS: u32 = 111;
    pub(super) const FORGOTTEN_LOG_INS: u32 = 112;
    pub(super) const PASSWORD_OVERLAPS: u32 = 160;
    pub(super) const MTLS: u32 = 130;
    pub(super) const PUBLIC_USERS: u32 = 131;
    pub(super) const WRAPPED_KEYS_ONLY: u32 = 132;
    pub(super) const APPROVED_DIGESTS_ONLY: u32 = 133;
    pub(super) const FIPS_ALLOW_LIST: u32 = 134;
    pub(super) const DATES_FOR_REFERENCE: u32 = 135;
    pub(super) const PUBLIC_SCOPE: u32 = 136;
    pub(super) const ECDH_LAST_BYTES: u32 = 137;
    pub(super) const DESTROYED_RANGES: u32 = 138;
}

/// Encodes a setting whose part is absent while it is off.
fn switch(on: bool) -> impl Fn(&mut Writer) {
    move |writer| {
        if on {
            writer.u8(1);
        }
    }
}

impl State {
    /// Writes the parts that are not empty.
    pub(crate) fn encode_parts(&self, writer: &mut Writer) {
        let mut parts = Vec::new();
        let mut part = |number: u32, encode: &dyn Fn(&mut Writer)| {
            let mut part = Writer::default();
            encode(&mut part);
            let bytes = part.finish();
            if !bytes.is_empty() {
                parts.push((number, bytes));
            }
        };

        part(number::MASKING, &|writer| self.masking.encode(writer));
        part(number::INTERNAL_COMMANDS, &|writer| self.internal_commands.encode(writer));
        part(number::GUESSES, &|writer| self.users.encode_guesses(writer));
        part(number::AUDIT, &|writer| self.audit.encode_front(writer));
        part(number::KEY_USE, &|writer| self.key_use_log.encode_front(writer));
        part(number::GCM_USAGE, &|writer| self.objects.gcm_usage.encode(writer));
        part(number::KEPT_LOG_INS, &|writer| self.kept_log_ins.encode(writer));
        part(number::PROVIDER, &|writer| self.provider.iter().for_each(|it| it.encode(writer)));
        part(number::CUSTODY, &|writer| self.custody.iter().for_each(|it| it.encode(writer)));
        part(number::RESTRICTED_USERS, &|writer| self.users.encode_restricted(writer));
        part(number::PASSWORD_OVERLAPS, &|writer| self.users.encode_overlaps(writer));
        part(number::DELAYS, &|writer| self.delays.encode(writer));
        part(number::QUORUM, &|writer| self.quorum.encode(writer));
        part(number::PERMITS, &|writer| self.quorum.permits.encode(writer));
        part(number::LOGIN_LOG, &|writer| self.login_log.encode_front(writer));
        part(number::MTLS, &|writer| {
            if *self.mtls != MtlsPolicy::default() {
                writer.bytes(&self.mtls.encode_to_vec());
            }
        });
        part(number::PUBLIC_USERS, &|writer| {
            if let Some(public) = self.public_users {
                writer.u8(u8::from(public));
            }
        });
        part(number::WRAPPED_KEYS_ONLY, &switch(self.wrapped_keys_only));
        part(number::APPROVED_DIGESTS_ONLY, &switch(self.approved_digests_only));
        part(number::FIPS_ALLOW_LIST, &switch(self.fips_allow_list));
        part(number::DATES_FOR_REFERENCE, &switch(self.dates_for_reference));
        part(number::PUBLIC_SCOPE, &|writer| self.public_scope.encode(writer));
        part(number::ECDH_LAST_BYTES, &switch(self.ecdh_last_bytes));
        part(number::DESTROYED_RANGES, &|writer| self.objects.session_floors.encode_ranges(writer));
        part(number::FORGOTTEN_LOG_INS, &|writer| {
            if self.log_ins_forgotten_until > Time(0) {
                writer.u64(self.log_ins_forgotten_until.0);
            }
        });
        part(number::AUDIT_EXPORTS, &|writer| self.encode_audit_exports(writer));

        if let Some(cluster) = &self.cluster {
            part(number::PREVIOUS_CERTIFICATE, &|writer| {
                if !cluster.previous_certificate.is_empty() {
                    writer.bytes(&cluster.previous_certificate);
                }
            });
            part(number::MAJORITY, &|writer| cluster.settings.encode_majority(writer));
            part(number::RECIPIENTS, &|writer| recipients::encode(&cluster.recipients, writer));
            part(number::AUDITS_KEY_USE, &|writer| cluster.settings.encode_audit(writer));
            part(number::ACTIVATION, &|writer| {
                cluster.activation.iter().for_each(|activation| activation.encode(writer));
            });
        }

        writer.u32(self.level).u32(u32::try_from(parts.len()).unwrap_or(u32::MAX));
        for (number, bytes) in parts {
            writer.u32(number).bytes(&bytes);
        }
    }

    fn encode_audit_exports(&self, writer: &mut Writer) {
        let marks = AuditLogKind::ALL.map(|kind| self.log(kind).exported);
        if marks != [0; 3] {
            for mark in marks {
                writer.u64(mark);
            }
        }
    }

    /// Reads the level and the parts. Fails on a part or a level that this version does not know.
    pub(crate) fn decode_parts(&mut self, reader: &mut Reader<'_>) -> Result<(), CanonicalError> {
        self.level = reader.u32()?;
        if self.level > features::NEWEST {
            return Err(CanonicalError::Value);
        }

        for _ in 0..reader.u32()? {
            let number = reader.u32()?;
            let mut part = Reader::behind(reader.bytes()?);
            match (number, &mut self.cluster) {
                (number::MAJORITY, Some(cluster)) => {
                    Arc::make_mut(cluster).settings.decode_majority(&mut part)?;
                }
                (number::RECIPIENTS, Some(cluster)) => {
                    Arc::make_mut(cluster).recipients = recipients::decode(&mut part)?;
                }
                (number::ACTIVATION, Some(cluster)) => {
                    Arc::make_mut(cluster).activation = Some(Activation::decode(&mut part)?);
                }
                (number::PROVIDER, _) => {
                    self.provider = Some(Arc::new(Binding::decode(&mut part)?));
                }
                (number::CUSTODY, _) => self.custody = Some(Arc::new(Custody::decode(&mut part)?)),
                (number::PREVIOUS_CERTIFICATE, Some(cluster)) => {
                    Arc::make_mut(cluster).previous_certificate = part.bytes()?.to_vec();
                }
                (number::LOGIN_LOG, _) => self.login_log = AuditLog::decode_front(&mut part)?,
                (number::AUDIT_EXPORTS, _) => {
                    for kind in AuditLogKind::ALL {
                        self.log_mut(kind).exported = part.u64()?;
                    }
                }
                (number::MTLS, _) => {
                    let policy = MtlsPolicy::decode(part.bytes()?);
                    self.mtls = Arc::new(policy.map_err(|_error| CanonicalError::Value)?);
                }
                (number::PUBLIC_USERS, _) => self.public_users = Some(part.u8()? == 1),
                (number::WRAPPED_KEYS_ONLY, _) => self.wrapped_keys_only = part.u8()? == 1,
                (number::APPROVED_DIGESTS_ONLY, _) => self.approved_digests_only = part.u8()? == 1,
                (number::FIPS_ALLOW_LIST, _) => self.fips_allow_list = part.u8()? == 1,
                (number::DATES_FOR_REFERENCE, _) => self.dates_for_reference = part.u8()? == 1,
                (number::PUBLIC_SCOPE, _) => self.public_scope = PublicScope::decode(&mut part)?,
                (number::ECDH_LAST_BYTES, _) => self.ecdh_last_bytes = part.u8()? == 1,
                (number::FORGOTTEN_LOG_INS, _) => self.log_ins_forgotten_until = Time(part.u64()?),
                (number::DESTROYED_RANGES, _) => {
                    self.objects.session_floors.decode_ranges(&mut part)?;
                }
                (number::MASKING, _) => self.masking = Masking::decode(&mut part)?,
                (number::INTERNAL_COMMANDS, _) => {
                    self.internal_commands = InternalCommands::decode(&mut part)?;
                }
                (number::AUDITS_KEY_USE, Some(cluster)) => {
                    Arc::make_mut(cluster).settings.decode_audit(&mut part)?;
                }
                (number::GCM_USAGE, _) => self.objects.gcm_usage = GcmUsage::decode(&mut part)?,
                (number::KEY_USE, _) => self.key_use_log = AuditLog::decode_front(&mut part)?,
                (number::AUDIT, _) => self.audit = AuditLog::decode_front(&mut part)?,
                (number::GUESSES, _) => self.users.decode_guesses(&mut part)?,
                (number::RESTRICTED_USERS, _) => self.users.decode_restricted(&mut part)?,
                (number::PASSWORD_OVERLAPS, _) => self.users.decode_overlaps(&mut part)?,
                (number::KEPT_LOG_INS, _) => self.kept_log_ins = KeptLogIns::decode(&mut part)?,
                (number::DELAYS, _) => self.delays = Delays::decode(&mut part)?,
                (number::QUORUM, _) => self.quorum = Quorum::decode(&mut part)?,
                (number::PERMITS, _) => self.quorum.permits = Permits::decode(&mut part)?,
                _ => return Err(CanonicalError::Value),
            }
            part.finish()?;
        }
        Ok(())
    }
}
