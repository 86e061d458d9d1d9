//! `casemate cluster attest` and `verify-attestation`.

use std::path::PathBuf;

use casemate_keyfile::{read_certificates, read_text};
use casemate_sdk::HsmId;
use casemate_sdk::admin::custody::{CustodyReport, MemberProof, SignedAcceptList, VerifiedReport};
use casemate_sdk::admin::{Trust, trust_of};
use clap::Args;
use serde_json::{Value, json};

use super::verify_hsm::describe;
use crate::context::Context;
use crate::error::{Result, file_error};
use crate::input::{files, hex_values};
use crate::output::Output;

#[derive(Debug, Args)]
pub(crate) struct Attest {
    /// Your own copy of the signed accept list
    #[arg(long, value_name = "FILE")]
    accept_list: PathBuf,
    /// Save the report to this file, whether or not it proves the custody
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// A third party's challenge, up to 64 bytes
    #[arg(long, value_name = "HEX")]
    nonce: Option<String>,
}

impl Attest {
    pub(super) fn run(self, context: &Context) -> Result {
        let nonce = hex_values::nonce(self.nonce.as_deref().unwrap_or_default())?;
        let list = SignedAcceptList::read(&self.accept_list)?;
        let admin = context.admin()?;
        let (report, failures) = context.waiting(|| admin.attest_members(&list, &nonce))?;
        for (hsm, cause) in failures {
            context.output.warning(&format!("{hsm} did not answer: {cause}"));
        }
        if let Some(path) = &self.output {
            files::write(path, report.to_json()?)?;
        }
        let mut verified = report.verify(&list, trust_of(admin.config())?)?;
        if verified.nonce != nonce {
            verified.problems.push("the HSMs answered another nonce".to_owned());
        }
        print(&context.output, &verified, &list)
    }
}

#[derive(Debug, Args)]
pub(crate) struct VerifyAttestation {
    /// File written by `cluster attest`
    report: PathBuf,
    /// The customer's signed accept list
    #[arg(long, value_name = "FILE")]
    accept_list: PathBuf,
    /// The customer's root CA certificate [default: the CA, cluster and key of casemate.toml]
    #[arg(long, value_name = "FILE")]
    trust_anchor: Option<PathBuf>,
    /// Fail unless the report is of the cluster with this key
    #[arg(long, value_name = "HEX", value_parser = hex_values::sha256)]
    cluster_key_sha256: Option<[u8; 32]>,
    /// Fail unless the report answers this challenge
    #[arg(long, value_name = "HEX")]
    nonce: Option<String>,
}

impl VerifyAttestation {
    pub(super) fn run(self, context: &Context) -> Result {
        let nonce = self.nonce.as_deref().map(hex_values::nonce).transpose()?;
        let trust = match &self.trust_anchor {
            Some(anchor) => Trust {
                cluster: context.expected_cluster()?.unwrap_or(Trust::ANY_CLUSTER),
                ca: read_certificates(anchor)?.concat(),
                key_sha256: None,
            },
            None => trust_of(&context.config_file()?.config)?.clone(),
        };
        let list = SignedAcceptList::read(&self.accept_list)?;
        let verified = CustodyReport::from_json(&read_text(&self.report)?)
            .and_then(|report| report.verify(&list, &trust))
            .map_err(|cause| file_error(&self.report, cause))?;
        if self.cluster_key_sha256.is_some_and(|expected| expected != verified.key_sha256) {
            let cause = format!("the report is of {}, which has another key", verified.cluster);
            return Err(file_error(&self.report, cause));
        }
        if nonce.is_some_and(|expected| expected != verified.nonce) {
            return Err(file_error(&self.report, "the attested nonce is not the expected one"));
        }
        print(&context.output, &verified, &list)
    }
}

fn member(id: HsmId, proof: &MemberProof) -> (String, Value) {
    let (text, mut data, result) = match proof {
        MemberProof::Verified(it) => {
            let text = format!("host {}, image {}, {} evidence", it.host, it.image, it.kind);
            (text, describe(it).1, "verified")
        }
        MemberProof::Witness => (
            "the witness, which holds no keys: verified at its admission only".to_owned(),
            json!({}),
            "witness",
        ),
        _ => ("NOT VERIFIED".to_owned(), json!({}), "failed"),
    };
    data["hsm-id"] = json!(id.to_string());
    data["result"] = json!(result);
    (format!("{id}: {text}"), data)
}

fn or_none(text: String) -> String {
    if text.is_empty() { "none".to_owned() } else { text }
}

/// Prints a report, and fails unless it proves the custody.
fn print(output: &Output, report: &VerifiedReport, list: &SignedAcceptList) -> Result {
    let VerifiedReport { cluster, incarnation, time, feature_level, problems, .. } = report;
    let (key, nonce) = (hex::encode(report.key_sha256), hex::encode(&report.nonce));
    let (members, members_data): (Vec<_>, Vec<_>) =
        report.members.iter().map(|(id, proof)| member(*id, proof)).unzip();
    let recipients = report.backup_recipients.iter().map(|(name, key)| {
        let key = hex::encode(key);
        (format!("{name} (SHA-256 {key})"), json!({ "name": name, "key-sha256": key }))
    });
    let (recipients, recipients_data): (Vec<_>, Vec<_>) = recipients.unzip();
    let verdict = if problems.is_empty() {
        format!("verified: every HSM of {cluster} ran a listed image on a listed host")
    } else {
        format!("NOT VERIFIED: {}", problems.join("\nNOT VERIFIED: "))
    };
    let text = format!(
        "{verdict}\n\
         cluster           {cluster}, incarnation {incarnation}\n\
         cluster key       {key}\n\
         time              {time}\n\
         nonce             {}\n\
         accept list       {}, number {}\n\
         feature level     {feature_level}\n\
         recovery keys     {}\n\
         restricted users  {}\n\
         {}",
        or_none(nonce.clone()),
        list.name(),
        list.number(),
        or_none(recipients.join(", ")),
        or_none(report.restricted_users.join(", ")),
        members.join("\n"),
    );
    let data = json!({
        "verified": problems.is_empty(), "problems": problems, "cluster-id": cluster.to_string(),
        "cluster-key-sha256": key, "incarnation": incarnation.to_string(), "time": time,
        "nonce": nonce, "accept-list": { "name": list.name(), "number": list.number() },
        "feature-level": feature_level, "backup-recipients": recipients_data,
        "restricted-users": report.restricted_users, "members": members_data,
    });
    if !problems.is_empty() {
        return Err(output.failed_result(&text, data));
    }
    output.result(&text, data);
    Ok(())
}
