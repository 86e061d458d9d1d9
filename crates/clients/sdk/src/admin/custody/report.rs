//! Challenges every HSM of an active cluster, and keeps the answers in a file.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use casemate_evidence::ChallengeSecret;
use casemate_protocol::Error;
use casemate_protocol::identity::HsmId;
use casemate_protocol::limits::HSMS_MAX;
use casemate_protocol::messages::{Answer, Ask, AttestMember, MemberEvidence};
use serde_json::{Value, json};

use super::list::SignedAcceptList;
use super::verify::challenge;
use crate::admin::bundle;
use crate::admin::client_config::client_address;
use crate::admin::connection::Admin;
use crate::admin::error::AdminError;
use crate::admin::status::Member;
use crate::admin::timestamp::now;

const FORMAT: &str = "casemate custody report v1";
/// A discrete TPM can take many seconds to derive its RSA endorsement key.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The answers of a cluster's HSMs to fresh challenges, not yet [verified](Self::verify).
#[derive(Clone, Debug)]
pub struct CustodyReport {
    pub(super) answers: Vec<MemberAnswer>,
}

/// One HSM's answer, with the secret of its challenge.
#[derive(Clone, Debug)]
pub(super) struct MemberAnswer {
    pub(super) secret: ChallengeSecret,
    pub(super) evidence: Vec<u8>,
    pub(super) view: Vec<u8>,
    pub(super) signature: Vec<u8>,
    pub(super) certificates: Vec<u8>,
}

impl Admin {
    /// Challenges each HSM of a cluster under attested custody. `nonce` is a third party's challenge, and may be empty.
    /// Also returns the HSMs that gave no answer, with the cause.
    ///
    /// # Errors
    /// If the caller is neither an admin nor an auditor, the cluster has another custody, or no HSM answers.
    pub fn attest_members(
        &self,
        list: &SignedAcceptList,
        nonce: &[u8],
    ) -> Result<(CustodyReport, Vec<(HsmId, AdminError)>), AdminError> {
        let status = self.status()?;
        if status.accept_list.is_none() {
            return Err(AdminError::Client(crate::admin::ClientError::Refused(Error::NotAttested)));
        }
        let time_ms = u64::try_from(now().as_millis()).unwrap_or(u64::MAX);
        let request = AttestMember { challenge: Vec::new(), nonce: nonce.to_vec(), time_ms };
        let (mut answers, mut failures) = (Vec::new(), Vec::new());
        for hsm in status.hsms() {
            match self.attest_member(hsm, list, &request) {
                Ok(answer) => answers.push(answer),
                Err(error) => failures.push((hsm.id, error)),
            }
        }
        if answers.is_empty() {
            return Err(failures.pop().map_or(AdminError::UNEXPECTED, |(_, error)| error));
        }
        Ok((CustodyReport { answers }, failures))
    }

    fn attest_member(
        &self,
        hsm: &Member,
        list: &SignedAcceptList,
        request: &AttestMember,
    ) -> Result<MemberAnswer, AdminError> {
        let address = client_address(hsm).ok_or(AdminError::UNEXPECTED)?;
        let connection = self.reconnect(self.config().only(address))?;
        let (secret, evidence, answer) = challenge(list, |challenge| {
            let ask = Ask::AttestMember(AttestMember { challenge, ..request.clone() });
            match connection.client.call_within(ask, TIMEOUT)? {
                Answer::MemberEvidence(mut it) => Ok((it.host.take().unwrap_or_default(), *it)),
                _ => Err(AdminError::UNEXPECTED),
            }
        })?;
        let MemberEvidence { view, signature, certificates, .. } = answer;
        Ok(MemberAnswer { secret, evidence, view, signature, certificates })
    }
}

impl CustodyReport {
    /// Encodes the report as a JSON document. It holds nothing that needs to stay secret.
    ///
    /// # Errors
    /// If an HSM sent malformed certificates.
    pub fn to_json(&self) -> Result<String, AdminError> {
        let answers = self.answers.iter().map(|answer| {
            Ok(json!({
                "challenge-secret": BASE64.encode(answer.secret.expose()),
                "evidence": BASE64.encode(&answer.evidence),
                "view": BASE64.encode(&answer.view),
                "signature": BASE64.encode(&answer.signature),
                "certificates": bundle::to_pem(&answer.certificates)?,
            }))
        });
        let answers = answers.collect::<Result<Vec<_>, AdminError>>()?;
        Ok(format!("{:#}\n", json!({ "format": FORMAT, "answers": answers })))
    }

    /// Reads what [`Self::to_json`] wrote.
    ///
    /// # Errors
    /// If the text is no such report.
    pub fn from_json(text: &str) -> Result<Self, AdminError> {
        let document: Value = serde_json::from_str(text).map_err(not_a_report)?;
        if document.get("format").and_then(Value::as_str) != Some(FORMAT) {
            return Err(not_a_report(format!("`format` is not {FORMAT:?}")));
        }
        let answers = document.get("answers").and_then(Value::as_array);
        let answers = answers.filter(|answers| (1..=HSMS_MAX).contains(&answers.len()));
        let answers = answers.ok_or_else(|| malformed("answers"))?;
        Ok(Self { answers: answers.iter().map(MemberAnswer::from_json).collect::<Result<_, _>>()? })
    }
}

impl MemberAnswer {
    fn from_json(answer: &Value) -> Result<Self, AdminError> {
        let text = |name: &str| answer.get(name).and_then(Value::as_str);
        let bytes = |name: &str| {
            text(name).and_then(|text| BASE64.decode(text).ok()).ok_or_else(|| malformed(name))
        };
        let secret = bytes("challenge-secret")?.try_into().ok();
        let certificates = text("certificates").and_then(bundle::from_pem);
        Ok(Self {
            secret: ChallengeSecret::from_bytes(
                secret.ok_or_else(|| malformed("challenge-secret"))?,
            ),
            evidence: bytes("evidence")?,
            view: bytes("view")?,
            signature: bytes("signature")?,
            certificates: certificates.ok_or_else(|| malformed("certificates"))?,
        })
    }
}

fn not_a_report(cause: impl std::fmt::Display) -> AdminError {
    AdminError::Invalid(format!("not a custody report: {cause}"))
}

fn malformed(field: &str) -> AdminError {
    not_a_report(format!("`{field}` is missing or malformed"))
}
