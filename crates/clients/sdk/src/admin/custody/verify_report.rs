//! Verifies a custody report offline, against the customer's signed accept list.

use std::time::Duration;

use casemate_client::{Trust, cluster_key};
use casemate_crypto::{Hash, digest, verify_spki};
use casemate_evidence::{Evidence, SignedList};
use casemate_protocol::identity::{ClusterId, HsmId, Incarnation};
use casemate_protocol::messages::{MemberView, ViewedMember};
use casemate_protocol::statements;
use prost::Message as _;

use super::list::SignedAcceptList;
use super::report::{CustodyReport, MemberAnswer};
use super::verify::VerifiedHost;
use crate::admin::error::AdminError;
use crate::admin::status::hsm_id;
use crate::admin::timestamp::rfc3339;

/// What the cluster key signed in a report. Custody is proven only if [`Self::problems`] is empty.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct VerifiedReport {
    /// The cluster.
    pub cluster: ClusterId,
    /// SHA-256 of the cluster key's SubjectPublicKeyInfo.
    pub key_sha256: [u8; 32],
    /// The incarnation, which tells clones apart.
    pub incarnation: Incarnation,
    /// When the HSMs were challenged, by the challenger's clock, in RFC 3339.
    pub time: String,
    /// The third party's nonce; empty if there was none.
    pub nonce: Vec<u8>,
    /// The cluster's feature level.
    pub feature_level: u32,
    /// The name and the public key's SHA-256 of each key that can decrypt new backups.
    pub backup_recipients: Vec<(String, Vec<u8>)>,
    /// The users that are limited to what a KMS key store needs.
    pub restricted_users: Vec<String>,
    /// Every member, and what it has shown.
    pub members: Vec<(HsmId, MemberProof)>,
    /// Each reason why the report does not prove the cluster's custody under the list.
    pub problems: Vec<String>,
}

/// What one member has shown.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum MemberProof {
    /// Fresh evidence that the list accepts.
    Verified(VerifiedHost),
    /// Nothing, because it is the witness, which holds no keys. The list accepts the evidence of its admission.
    Witness,
    /// Why it does not count as accepted.
    Failed(String),
}

fn invalid(cause: impl Into<String>) -> AdminError {
    AdminError::Invalid(cause.into())
}

impl CustodyReport {
    /// Verifies the report as of the time at which it was made. `trust` has the customer's CA, and may name the cluster
    /// and its key.
    ///
    /// # Errors
    /// If the report was modified, its answers do not belong together, or it or the list is not signed under `trust`.
    pub fn verify(
        &self,
        list: &SignedAcceptList,
        trust: &Trust,
    ) -> Result<VerifiedReport, AdminError> {
        let views = self.answers.iter().map(|answer| Ok((signed_view(answer, trust)?, answer)));
        let views = views.collect::<Result<Vec<_>, AdminError>>()?;
        let (view, _) = views.first().ok_or_else(|| invalid("the report is empty"))?;
        check_agreement(view, &views)?;
        check_list_signature(list, trust, view.time_ms)?;
        let members = view.members.iter().map(|member| {
            let id = hsm_id(&member.hsm)?;
            let answer = views.iter().find(|(view, _)| view.hsm == member.hsm);
            Ok((id, proof(id, member, answer.map(|(_, answer)| *answer), list)))
        });
        let members = members.collect::<Result<Vec<_>, AdminError>>()?;
        let key_sha256 = view.cluster_key_sha256.as_slice().try_into();
        let key_sha256: [u8; 32] = key_sha256.or(Err(AdminError::UNEXPECTED))?;
        let recipients = view.recipients.iter().map(|it| (it.name.clone(), it.key_sha256.clone()));
        Ok(VerifiedReport {
            cluster: ClusterId::of_digest(&key_sha256),
            key_sha256,
            incarnation: view.incarnation.as_slice().try_into().or(Err(AdminError::UNEXPECTED))?,
            time: rfc3339(view.time_ms),
            nonce: view.nonce.clone(),
            feature_level: view.feature_level,
            backup_recipients: recipients.collect(),
            restricted_users: view.restricted_users.clone(),
            problems: problems(view, &members, list),
            members,
        })
    }
}

/// Returns an answer's view if the trusted cluster signed it together with the evidence.
fn signed_view(answer: &MemberAnswer, trust: &Trust) -> Result<MemberView, AdminError> {
    let modified = || invalid("invalid signature: the report was modified");
    let view = MemberView::decode(answer.view.as_slice()).map_err(|_error| modified())?;
    let key = cluster_key(trust, &answer.certificates, Duration::from_millis(view.time_ms))
        .map_err(|cause| invalid(format!("not signed by {}: {cause}", trust.describe())))?;
    let statement = statements::member_evidence(&answer.view, &answer.evidence);
    verify_spki(&key, Hash::Sha256, &statement, &answer.signature).map_err(|_error| modified())?;
    // Otherwise another cluster under the CA could sign for this one.
    if view.cluster_key_sha256 != digest::sha256(&[&key]) {
        return Err(invalid("the report is signed by another cluster than the one it describes"));
    }
    Ok(view)
}

/// Checks that all answers come from members, and describe one cluster at one time.
fn check_agreement(
    first: &MemberView,
    views: &[(MemberView, &MemberAnswer)],
) -> Result<(), AdminError> {
    let agrees = |view: &MemberView| {
        first.members.iter().any(|member| member.hsm == view.hsm)
            && MemberView { hsm: first.hsm.clone(), ..view.clone() } == *first
    };
    if views.iter().all(|(view, _)| agrees(view)) {
        return Ok(());
    }
    Err(invalid(
        "the answers describe different states: the cluster changed while it was challenged, or they come from several reports",
    ))
}

fn check_list_signature(
    list: &SignedAcceptList,
    trust: &Trust,
    time_ms: u64,
) -> Result<(), AdminError> {
    let signed = SignedList::decode(&list.encode()).map_err(|error| invalid(error.to_string()))?;
    let (mut bundle, mut cause) = (trust.ca.as_slice(), "there is no trust anchor".to_owned());
    while let Ok((rest, anchor)) = x509_parser::parse_x509_certificate(bundle) {
        match signed.verify(anchor.as_raw(), time_ms / 1_000) {
            Ok(_) => return Ok(()),
            Err(error) => (bundle, cause) = (rest, error.to_string()),
        }
    }
    Err(invalid(format!("the accept list cannot be used: {cause}")))
}

fn proof(
    id: HsmId,
    member: &ViewedMember,
    answer: Option<&MemberAnswer>,
    list: &SignedAcceptList,
) -> MemberProof {
    let failed = |cause: &str| MemberProof::Failed(cause.to_owned());
    match answer {
        Some(answer) => {
            let binding = digest::sha256(&[&statements::member_view(&answer.view)]);
            Evidence::decode(&answer.evidence)
                .and_then(|evidence| list.list().verify(&evidence, &answer.secret, &binding))
                .map_or_else(
                    |refusal| failed(&refusal.to_string()),
                    |verified| MemberProof::Verified(VerifiedHost::new(id, verified)),
                )
        }
        None if !member.witness => failed("it gave no evidence"),
        None if member.unlisted => {
            failed("the cluster's accept list no longer covers this witness")
        }
        None => MemberProof::Witness,
    }
}

fn problems(
    view: &MemberView,
    members: &[(HsmId, MemberProof)],
    list: &SignedAcceptList,
) -> Vec<String> {
    let other_list = (view.accept_list_sha256 != list.digest()).then(|| {
        let digest = hex::encode(&view.accept_list_sha256);
        format!("the cluster admits members by another accept list, with the SHA-256 {digest}")
    });
    let failures = members.iter().filter_map(|(id, proof)| match proof {
        MemberProof::Failed(cause) => Some(format!("{id}: {cause}")),
        MemberProof::Verified(_) | MemberProof::Witness => None,
    });
    other_list.into_iter().chain(failures).collect()
}
