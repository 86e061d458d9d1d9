//! The exact bytes of every signed statement and proof.
//!
//! Each statement starts with `casemate/<purpose>/v1`, so a signature for one purpose is never
//! valid for another. That holds because the signer's own software builds the statement from fields
//! that the signer can inspect, and never signs a hash that another party supplies.

use crate::canonical::Writer;
use crate::identity::{ClusterId, HsmId, Incarnation};
use crate::messages::{
    AuditEntry, AuditHead, BackupHeader, Creation, JoinRequest, Joining, Measurements, Recipient,
    RenewCertificate,
};

/// The label of the TLS exporter that binds a proof to its connection (RFC 9266 §2); 32 bytes, no context.
pub const CHANNEL_BINDING_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// What the holder of a ticket proves on each connection. The proof is the HMAC-SHA-256 of these
/// bytes under the ticket's secret.
#[must_use]
pub fn ticket_proof(exporter: &[u8; 32], nonce: &[u8; 32]) -> Vec<u8> {
    Writer::new("casemate/ticket/v1").fixed(exporter).fixed(nonce).finish()
}

/// What a key under the trust anchor signs to activate a cluster: this cluster, on this connection.
#[must_use]
pub fn activation(cluster: ClusterId, exporter: &[u8; 32], nonce: &[u8; 32]) -> Vec<u8> {
    Writer::new("casemate/activation/v1")
        .fixed(cluster.as_bytes())
        .fixed(exporter)
        .fixed(nonce)
        .finish()
}

/// What an HSM's identity key signs with the CSR, to state that it generated the cluster key.
#[must_use]
pub fn csr_evidence(cluster: ClusterId, hsm: HsmId, csr_der: &[u8]) -> Vec<u8> {
    Writer::new("casemate/csr/v1")
        .fixed(cluster.as_bytes())
        .fixed(hsm.as_bytes())
        .bytes(csr_der)
        .finish()
}

/// What an HSM's identity key signs to join: its whole self-description.
#[must_use]
pub fn join(request: &JoinRequest) -> Vec<u8> {
    let domain = if request.witness { "casemate/join-as-witness/v1" } else { "casemate/join/v1" };
    Writer::new(domain)
        .bytes(&request.hsm)
        .bytes(&request.identity)
        .bytes(&request.receiving_key)
        .bytes(request.address.as_bytes())
        .bytes(request.peer_address.as_bytes())
        .bytes(request.zone.as_bytes())
        .bytes(request.version.as_bytes())
        .finish()
}

/// The preimage of a TPM quote's qualifying data: the join request and the cluster's nonce.
#[must_use]
pub fn attestation(request: &JoinRequest, nonce: &[u8]) -> Vec<u8> {
    Writer::new("casemate/attestation/v1").bytes(&join(request)).bytes(nonce).finish()
}

/// What a key under the trust anchor signs to admit an HSM. `ends` is the expiry, in seconds since 1970.
#[must_use]
pub fn admission(
    cluster: ClusterId,
    incarnation: Incarnation,
    request: &JoinRequest,
    ends: u64,
) -> Vec<u8> {
    Writer::new("casemate/admission/v1")
        .fixed(cluster.as_bytes())
        .fixed(incarnation.as_bytes())
        .bytes(&join(request))
        .u64(ends)
        .finish()
}

/// What the pinned installation CA signs to name its successor's SubjectPublicKeyInfo.
#[must_use]
pub fn authority_rotation(cluster: ClusterId, incarnation: Incarnation, next: &[u8]) -> Vec<u8> {
    Writer::new("casemate/authority-rotation/v1")
        .fixed(cluster.as_bytes())
        .fixed(incarnation.as_bytes())
        .bytes(next)
        .finish()
}

/// What the installation CA signs to replace the provider's recipient of a cluster's backups.
#[must_use]
pub fn recipient_rotation(
    cluster: ClusterId,
    incarnation: Incarnation,
    current: &[u8],
    next: &[u8],
) -> Vec<u8> {
    Writer::new("casemate/recipient-rotation/v1")
        .fixed(cluster.as_bytes())
        .fixed(incarnation.as_bytes())
        .bytes(current)
        .bytes(next)
        .finish()
}

/// What the installation CA signs to have a service cluster generate an escrow key.
#[must_use]
pub fn escrow_rotation(cluster: ClusterId, incarnation: Incarnation, generation: u32) -> Vec<u8> {
    Writer::new("casemate/escrow-rotation/v1")
        .fixed(cluster.as_bytes())
        .fixed(incarnation.as_bytes())
        .u32(generation)
        .finish()
}

/// What the pool key signs for a daemon on one of the pool's hosts: the daemon's own keys.
#[must_use]
pub fn pool_host(request: &JoinRequest) -> Vec<u8> {
    Writer::new("casemate/pool-host/v1").bytes(&module(request)).finish()
}

/// What the pool key signs to state that one service cluster holds both escrow keys, and that
/// `next` was the newer one.
#[must_use]
pub fn escrow_succession(current: &[u8], next: &[u8]) -> Vec<u8> {
    Writer::new("casemate/escrow-succession/v1").bytes(current).bytes(next).finish()
}

/// The context for sealing the cluster's secrets to an admitted HSM: the sender, the recipient and its keys.
#[must_use]
pub fn handover(
    cluster: ClusterId,
    incarnation: Incarnation,
    giver: HsmId,
    request: &JoinRequest,
) -> Vec<u8> {
    Writer::new("casemate/handover/v1")
        .fixed(cluster.as_bytes())
        .fixed(incarnation.as_bytes())
        .fixed(giver.as_bytes())
        .bytes(&request.hsm)
        .bytes(&request.identity)
        .bytes(&request.receiving_key)
        .finish()
}

/// What a key under the trust anchor signs to set the backup recipients.
#[must_use]
pub fn recipients(
    cluster: ClusterId,
    incarnation: Incarnation,
    recipients: &[Recipient],
    ends: u64,
) -> Vec<u8> {
    let mut writer = Writer::new("casemate/recipients/v1");
    writer.fixed(cluster.as_bytes()).fixed(incarnation.as_bytes()).u64(ends);
    for recipient in recipients {
        writer.bytes(recipient.name.as_bytes()).bytes(&recipient.key);
    }
    writer.finish()
}

/// What a key under the trust anchor signs to set the join policy, a [`JoinPolicy`](crate::messages::JoinPolicy)
/// number.
#[must_use]
pub fn join_policy(
    cluster: ClusterId,
    incarnation: Incarnation,
    (policy, measurements): (u32, Option<&Measurements>),
    ends: u64,
) -> Vec<u8> {
    let mut writer = Writer::new("casemate/join-policy/v1");
    writer.fixed(cluster.as_bytes()).fixed(incarnation.as_bytes()).u64(ends).u32(policy);

    if let Some(measurements) = measurements {
        writer.bytes(&measurements.authority);
        for machine in &measurements.good {
            writer.u32(u32::try_from(machine.registers.len()).unwrap_or(u32::MAX));
            for register in &machine.registers {
                writer.u32(register.index).bytes(&register.value);
            }
        }
    }

    writer.finish()
}

/// What a key under the trust anchor signs to back up one HSM without a login or a majority.
#[must_use]
pub fn rescue(cluster: ClusterId, incarnation: Incarnation, ends: u64) -> Vec<u8> {
    Writer::new("casemate/rescue/v1")
        .fixed(cluster.as_bytes())
        .fixed(incarnation.as_bytes())
        .u64(ends)
        .finish()
}

/// What the customer signs to install a new cluster certificate.
#[must_use]
pub fn certificate_renewal(
    cluster: ClusterId,
    incarnation: Incarnation,
    request: &RenewCertificate,
    expires: u64,
) -> Vec<u8> {
    Writer::new("casemate/renew-certificate/v1")
        .fixed(cluster.as_bytes())
        .fixed(incarnation.as_bytes())
        .bytes(&request.certificate)
        .bytes(&request.trust_anchor)
        .u8(request.end_overlap.into())
        .u64(expires)
        .finish()
}

/// The context for sealing a backup's key to its recipients, which identifies the backup.
#[must_use]
pub fn backup(header: &BackupHeader) -> Vec<u8> {
    let domain =
        if header.is_attested() { "casemate/attested-backup/v1" } else { "casemate/backup/v1" };
    let mut writer = Writer::new(domain);
    writer
        .u32(header.format)
        .bytes(&header.cluster)
        .bytes(&header.incarnation)
        .u64(header.index)
        .bytes(&header.head)
        .u64(header.time_ms);

    // The accept list follows only under the attested domain, so the encoding stays unambiguous.
    if header.is_attested() {
        writer.bytes(header.accept_list_name.as_bytes()).u64(header.accept_list_number);
    }
    writer.finish()
}

/// The associated data of a backup's sealed piece: the header's digest, and the piece's position.
#[must_use]
pub fn backup_piece(header_sha256: &[u8; 32], piece: u64) -> Vec<u8> {
    Writer::new("casemate/backup-piece/v1").fixed(header_sha256).u64(piece).finish()
}

/// What the cluster key signs at the end of a backup: the piece count and a hash chain. The chain starts as the SHA-256
/// of the header, and each sealed piece extends it to SHA-256(chain ‖ piece).
#[must_use]
pub fn backup_end(pieces: u64, chain: &[u8; 32]) -> Vec<u8> {
    Writer::new("casemate/backup-end/v1").u64(pieces).fixed(chain).finish()
}

/// The preimage of an audit log's next head: the previous head (initially 32 zeros), and the entry.
#[must_use]
pub fn audit_entry(before: &[u8; 32], entry: &AuditEntry) -> Vec<u8> {
    let is_key_use = entry.is_key_use();
    let mut writer =
        Writer::new(if is_key_use { "casemate/key-use/v1" } else { "casemate/audit/v1" });

    writer
        .fixed(before)
        .u64(entry.number)
        .u64(entry.time_ms)
        .bytes(&entry.hsm)
        .bytes(entry.user.as_bytes())
        .u32(entry.role)
        .u32(entry.operation)
        .bytes(entry.target.as_bytes())
        .bytes(entry.source.as_bytes())
        .u32(entry.error);

    // These fields follow only under the key use domain, so the encoding stays unambiguous.
    if is_key_use {
        writer.u64(entry.uses).u64(entry.until_ms).u64(entry.mechanism);
    }
    writer.finish()
}

/// What the cluster key signs for an audit log's head. The statement does not name the log, because
/// key uses are hashed under their own domain.
#[must_use]
pub fn audit_head(cluster: ClusterId, head: &AuditHead) -> Vec<u8> {
    Writer::new("casemate/audit-head/v1")
        .fixed(cluster.as_bytes())
        .bytes(&head.incarnation)
        .u64(head.number)
        .bytes(&head.sha256)
        .u64(head.time_ms)
        .finish()
}

/// An HSM's public keys. The SHA-256 of these bytes is the HSM's fingerprint, and the source of its
/// ID.
#[must_use]
pub fn module(request: &JoinRequest) -> Vec<u8> {
    Writer::new("casemate/module/v1")
        .bytes(&request.identity)
        .bytes(&request.receiving_key)
        .finish()
}

/// The context for sealing a backup's key to the HSM that restores or drills it.
#[must_use]
pub fn restore(header_sha256: &[u8; 32], request: &JoinRequest, drill: bool) -> Vec<u8> {
    Writer::new("casemate/restore/v1")
        .fixed(header_sha256)
        .bytes(&module(request))
        .u8(u8::from(drill))
        .finish()
}

/// The context for sealing an attested backup's key to the HSM that restores the backup. It
/// includes the accept list that this HSM must adopt.
#[must_use]
pub fn attested_restore(
    header_sha256: &[u8; 32],
    request: &JoinRequest,
    accept_list: &[u8],
) -> Vec<u8> {
    Writer::new("casemate/attested-restore/v1")
        .fixed(header_sha256)
        .bytes(&module(request))
        .bytes(accept_list)
        .finish()
}

/// What an HSM's identity key signs once, when it has just generated the key of an attested cluster.
#[must_use]
pub fn creation(creation: &Creation) -> Vec<u8> {
    let Creation {
        cluster_key,
        trust_anchor,
        accept_list_sha256,
        fips_mode,
        dev,
        public_objects,
        activation_open,
        password_rounds,
        signature: _,
    } = creation;

    Writer::new("casemate/creation/v1")
        .bytes(cluster_key)
        .bytes(trust_anchor)
        .bytes(accept_list_sha256)
        .fixed(&[*fips_mode, *dev, *public_objects, *activation_open].map(u8::from))
        .u32(*password_rounds)
        .finish()
}

/// The evidence of a cluster's first HSM binds the hash of these bytes: the HSM's keys, and the
/// terms on which it created the cluster.
#[must_use]
pub fn first_hsm(request: &JoinRequest, created: &Creation) -> Vec<u8> {
    Writer::new("casemate/first-hsm/v1")
        .bytes(&module(request))
        .bytes(&creation(created))
        .finish()
}

/// The evidence of an HSM that waits for a backup binds the hash of these bytes: the HSM's keys.
#[must_use]
pub fn empty_hsm(request: &JoinRequest) -> Vec<u8> {
    Writer::new("casemate/empty-hsm/v1").bytes(&module(request)).finish()
}

/// A joining host's evidence binds the hash of these bytes: the host's request, and the only
/// cluster key that the host will obey.
#[must_use]
pub fn joining_host(request: &JoinRequest, cluster_key_sha256: &[u8; 32]) -> Vec<u8> {
    Writer::new("casemate/joining-host/v1")
        .bytes(&join(request))
        .fixed(cluster_key_sha256)
        .finish()
}

/// What the key of an attested cluster signs with a new member's handover or seat.
#[must_use]
pub fn admitted(request: &JoinRequest, answer: &Joining) -> Vec<u8> {
    let mut encoded = Vec::new();
    answer.encode(&mut encoded);
    Writer::new("casemate/admitted/v1").bytes(&module(request)).bytes(&encoded).finish()
}

/// The evidence of an active cluster's HSM binds the hash of these bytes: the HSM's encoded
/// [`MemberView`](crate::messages::MemberView).
#[must_use]
pub fn member_view(view: &[u8]) -> Vec<u8> {
    Writer::new("casemate/member-view/v1").bytes(view).finish()
}

/// What the cluster key signs to state that the HSM which gave this evidence holds that key.
#[must_use]
pub fn member_evidence(view: &[u8], evidence: &[u8]) -> Vec<u8> {
    Writer::new("casemate/member-evidence/v1").bytes(view).bytes(evidence).finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    /// A shared prefix would make a signature for one purpose valid for another.
    #[test]
    fn each_statement_begins_with_a_purpose_of_its_own() {
        let text = include_str!("statements.rs");
        let purposes = text.split('"').filter(|word| word.starts_with("casemate/"));
        let purposes: Vec<&str> = purposes.filter(|word| word.ends_with("/v1")).collect();
        let different: BTreeSet<&str> = purposes.iter().copied().collect();
        assert!(purposes.len() > 10, "{purposes:?}");
        assert_eq!(purposes.len(), different.len(), "{purposes:?}");
    }
}
