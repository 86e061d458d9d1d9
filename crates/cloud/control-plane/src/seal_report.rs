//! The result of a sealed machine's last test of its bindings.
//!
//! A sealed machine keeps its secrets encrypted under a machine key. A *binding* is one way to
//! obtain that key at boot: a TPM, a Tang server or a passphrase. Every user of the machine can
//! read the report.

use std::collections::BTreeMap;
use std::io;

use casemate_aws_wire::UnixSeconds;
use serde::{Deserialize, Serialize};

/// The file to which `casemate-unseal.service` writes the report.
pub const REPORT_FILE: &str = "/run/casemate-secrets/.report.json";
/// A copy of the report for the machine's pool hosts, which pass it on to the front ends.
pub const HOSTS_REPORT_FILE: &str = casemate_sdk::provider::claims::SEAL_REPORT_FILE;

/// One machine's report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SealReport {
    /// The machine's host name.
    pub machine: String,
    /// When the report was made.
    pub time: UnixSeconds,
    /// The kind of the first binding: `tpm`, `tang` or `passphrase`. Empty if the seal has no
    /// binding.
    pub provider: String,
    /// Whether the disk held plaintext secrets before it was sealed.
    pub had_plaintext: bool,
    /// The sealed files whose present content has been on the disk in plaintext.
    #[serde(default)]
    pub exposed_files: Vec<String>,
    /// The names of the bindings. Release 0.8 reports none.
    #[serde(default)]
    pub bindings: Vec<String>,
    /// The error of each binding that did not release the key, by the binding's name.
    pub failures: BTreeMap<String, String>,
}

impl SealReport {
    /// Reads this machine's report.
    ///
    /// # Errors
    /// If `casemate-unseal.service` has not run since the boot.
    pub fn read() -> io::Result<Self> {
        let read = || Ok(serde_json::from_slice(&std::fs::read(REPORT_FILE)?)?);
        read().map_err(|error: io::Error| io::Error::other(format!("{REPORT_FILE}: {error}")))
    }

    /// Describes the bindings that failed, or returns `None` if every binding works.
    #[must_use]
    pub fn faults(&self) -> Option<String> {
        let lines = self.failures.iter().map(|(name, cause)| format!("{name} ({cause})"));
        Some(Vec::from_iter(lines).join(", ")).filter(|it| !it.is_empty())
    }

    /// Explains what a locked machine is waiting for.
    #[must_use]
    pub fn awaited(&self) -> String {
        match self.faults() {
            Some(faults) => format!("it waits for its key from {faults}"),
            None if self.provider == "passphrase" => "the passphrase has not been entered".into(),
            None => "it is asking for its key".into(),
        }
    }
}
