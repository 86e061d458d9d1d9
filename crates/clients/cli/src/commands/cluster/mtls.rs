//! `casemate cluster mtls`.

use std::path::PathBuf;

use casemate_sdk::admin::TrustAnchor;
use casemate_usage::spelled;
use clap::{Subcommand, ValueEnum};
use serde_json::{Value, json};

use crate::commands::quorum::Approval;
use crate::context::Context;
use crate::error::Result;
use crate::revocation::Wait;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Level {
    /// Client certificates are optional
    None,
    /// Every client needs a trusted certificate
    Cluster,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Trust a CA to issue client certificates (admin)
    RegisterTrustAnchor {
        /// File with the CA certificate; every certificate in it is trusted
        #[arg(long, value_name = "FILE")]
        path: PathBuf,
        #[command(flatten)]
        approval: Approval,
    },
    /// Remove a trust anchor, and close the connections that depend on it (admin)
    DeregisterTrustAnchor {
        /// The anchor's reference, in hexadecimal (0x01) or decimal
        #[arg(long, value_name = "REFERENCE", value_parser = parse_reference)]
        certificate_reference: u64,
        #[command(flatten)]
        approval: Approval,
        #[command(flatten)]
        wait: Wait,
    },
    /// List the trust anchors
    ListTrustAnchors,
    /// Require client certificates, or make them optional (the user `admin`; under a quorum, any admin)
    SetEnforcement {
        /// Whether certificates are required
        #[arg(long, value_parser = spelled::<Level>())]
        level: Level,
        #[command(flatten)]
        approval: Approval,
        #[command(flatten)]
        wait: Wait,
    },
    /// Show whether client certificates are required
    GetEnforcement,
}

impl Command {
    pub(super) fn run(self, context: &Context) -> Result {
        match self {
            Self::RegisterTrustAnchor { path, approval } => {
                let certificates = casemate_keyfile::read_certificates(&path)?;
                let admin = context.admin()?;
                let anchor = approval
                    .run(admin.quorum(), || Ok(admin.register_trust_anchor(&certificates)?))?;
                let text = format!("registered trust anchor {:#04x}", anchor.reference);
                context.output.result(&text, json!({ "trust_anchor": describe(&anchor) }));
            }
            Self::DeregisterTrustAnchor { certificate_reference: reference, approval, wait } => {
                let admin = context.admin()?;
                approval.run(admin.quorum(), || Ok(admin.deregister_trust_anchor(reference)?))?;
                let text = format!(
                    "Trust anchor with reference {reference:#04x} deregistered successfully"
                );
                wait.report(context, admin.take_unconfirmed(), "that CA's clients", message(text))?;
            }
            Self::ListTrustAnchors => list(context)?,
            Self::SetEnforcement { level, approval, wait } => {
                let (admin, enforced) = (context.admin()?, level == Level::Cluster);
                approval.run(admin.quorum(), || Ok(admin.set_mtls_enforcement(enforced)?))?;
                let text = format!("Mtls enforcement level set to {level:?} successfully");
                wait.report(
                    context,
                    admin.take_unconfirmed(),
                    "the same clients as before",
                    message(text),
                )?;
            }
            Self::GetEnforcement => {
                let enforced = context.anonymous()?.mtls_policy()?.enforced;
                let level = if enforced { "cluster" } else { "none" };
                context.output.result(level, json!({ "mtls-enforcement-level": level }));
            }
        }
        Ok(())
    }
}

fn list(context: &Context) -> Result {
    let anchors = context.anonymous()?.mtls_policy()?.trust_anchors;
    let entry = |it: &TrustAnchor| format!("{:#04x}\n{}", it.reference, it.certificates.trim_end());
    let text = anchors.iter().map(entry).collect::<Vec<_>>().join("\n");
    let data = json!({ "trust_anchors": anchors.iter().map(describe).collect::<Value>() });
    context.output.result(if anchors.is_empty() { "no trust anchors" } else { &text }, data);
    Ok(())
}

fn describe(anchor: &TrustAnchor) -> Value {
    json!({
        "certificate-reference": format!("{:#04x}", anchor.reference),
        "certificate": anchor.certificates,
        "cluster-coverage": "full",
    })
}

fn message(text: String) -> (String, Value) {
    let data = json!({ "message": text });
    (text, data)
}

fn parse_reference(text: &str) -> Result<u64, std::num::ParseIntError> {
    text.strip_prefix("0x").map_or_else(|| text.parse(), |hex| u64::from_str_radix(hex, 16))
}
