//! `casemate cluster set-join-policy`.

use std::path::{Path, PathBuf};

use casemate_keyfile::{Reader, read_text};
use casemate_sdk::admin::{Attestation, JoinPolicy, Pcrs};
use casemate_usage::spelled;
use clap::{Args, ValueEnum};
use hex::FromHex as _;
use serde_json::json;

use crate::commands::quorum::Approval;
use crate::context::Context;
use crate::error::{Result, failed, usage};
use crate::input::customer::CustomerArgs;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Policy {
    /// An admin adds each HSM, with the customer's signature
    Approved,
    /// An HSM joins by remote attestation with its machine's TPM
    Attested,
    /// Any HSM may join; for dev clusters only
    Installation,
    /// The hosting provider adds HSMs and can restore backups (managed custody)
    Managed,
}

#[derive(Debug, Args)]
pub(crate) struct SetJoinPolicy {
    #[arg(value_parser = spelled::<Policy>())]
    policy: Policy,
    /// Certificate of the CA that certifies TPM attestation keys
    #[arg(long, value_name = "FILE", requires = "good")]
    attestation_authority: Option<PathBuf>,
    /// Known-good PCR values, as `tpm2_pcrread sha256:0,7` prints them; repeat for each machine type
    #[arg(long, value_name = "FILE", requires = "attestation_authority")]
    good: Vec<PathBuf>,
    #[command(flatten)]
    customer: CustomerArgs,
    #[command(flatten)]
    approval: Approval,
}

impl SetJoinPolicy {
    pub(super) fn run(self, context: &Context) -> Result {
        let policy = match self.policy {
            Policy::Approved => JoinPolicy::Approved,
            Policy::Attested => JoinPolicy::Attested,
            Policy::Installation => JoinPolicy::Installation,
            Policy::Managed => JoinPolicy::Managed,
        };
        let attestation = match &self.attestation_authority {
            Some(path) => Some(Attestation {
                authority: Reader::default().chain(path, &[])?.certificates.swap_remove(0),
                allowed: self.good.iter().map(|path| read_pcrs(path)).collect::<Result<_>>()?,
            }),
            None => None,
        };
        let admin = context.admin()?;
        let signed = admin.status()?.join_policy_is_signed();
        let customer = signed.then(|| self.customer.read()).transpose()?;
        if signed && policy == JoinPolicy::Attested && attestation.is_none() {
            return Err(usage(
                "the customer signs the whole policy: pass --attestation-authority and --good each time",
            ));
        }
        let settings = self.approval.run(admin.quorum(), || {
            Ok(admin.set_join_policy(policy, attestation.as_ref(), customer.as_ref())?)
        })?;
        let name = settings.join_policy.map_or("unknown", JoinPolicy::name);
        context
            .output
            .result(&format!("the join policy is {name}"), json!({ "join-policy": name }));
        Ok(())
    }
}

fn read_pcrs(path: &Path) -> Result<Pcrs> {
    parse(&read_text(path)?)
        .map_err(|(line, cause)| failed(format!("{}, line {line}: {cause}", path.display())))
}

/// Parses the output of `tpm2_pcrread`. An error carries its line number.
fn parse(text: &str) -> Result<Pcrs, (usize, &'static str)> {
    const EXPECTED: &str = "expected a SHA-256 PCR, such as `7 : 0x…` with 64 hexadecimal digits";
    let mut pcrs = Pcrs::new();
    for (number, line) in (1..).zip(text.lines().flat_map(|line| line.split('\r')).map(str::trim)) {
        if line.is_empty() || line == "sha256:" {
            continue;
        }
        let entry = line.split_once(':').and_then(|(index, value)| {
            Some((
                index.trim().parse().ok()?,
                <[u8; 32]>::from_hex(value.trim().strip_prefix("0x")?).ok()?,
            ))
        });
        let (index, value) = entry.ok_or((number, EXPECTED))?;
        if pcrs.insert(index, value).is_some() {
            return Err((number, "this PCR is listed twice"));
        }
    }
    if pcrs.is_empty() { Err((1, "the file lists no PCR")) } else { Ok(pcrs) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_tpm2_pcrread_prints_is_read() {
        let text =
            format!("  sha256:\n    7 : 0x{}\n    0 : 0x{}\n", "AB".repeat(32), "00".repeat(32));
        assert_eq!(parse(&text), Ok(Pcrs::from([(0, [0; 32]), (7, [0xab; 32])])));
        assert_eq!(parse(&text.repeat(2)), Err((5, "this PCR is listed twice")));
    }

    #[test]
    fn what_is_no_register_is_refused_by_line() {
        let sha1 = format!("sha256:\n0 : 0x{}", "00".repeat(20));
        assert_eq!(parse(&sha1).unwrap_err().0, 2);
        assert_eq!(parse("sha1:\n").unwrap_err().0, 1);
        assert_eq!(parse("").unwrap_err().1, "the file lists no PCR");
        assert!(parse(&format!("0 : 0x{}zz", "0".repeat(62))).is_err());
    }
}
