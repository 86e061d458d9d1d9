//! What a machine's last test of its bindings has found. Every user of the machine can read it.

use std::collections::BTreeMap;
use std::io;

use casemate_aws_wire::UnixSeconds;
use serde::{Deserialize, Serialize};

/// Where `casemate-unseal.service` writes it.
pub const REPORT_FILE: &str = "/run/casemate-secrets/.report.json";
/// The same for the machine's pool hosts, which pass it on.
pub const HOSTS_REPORT_FILE: &str = casemate_sdk::provider::claims::SEAL_REPORT_FILE;

/// One machine's report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SealReport {
    /// The machine's host name.
    pub machine: String,
    /// When it was made.
    pub time: UnixSeconds,
    /// `tpm`, `tang` or `passphrase`. It is empty if the seal has no binding.
    pub provider: String,
    /// Whether the disk held plaintext secrets before it was sealed.
    pub had_plaintext: bool,
    /// The names of the bindings. Release 0.8 reports none.
    #[serde(default)]
    pub bindings: Vec<String>,
    /// Why each binding does not release the key, by its name.
    pub failures: BTreeMap<String, String>,
}

impl SealReport {
    /// That of this machine.
    ///
    /// # Errors
    /// If the service has not run since the boot.
    pub fn read() -> io::Result<Self> {
        let read = || Ok(serde_json::from_slice(&std::fs::read(REPORT_FILE)?)?);
        read().map_err(|error: io::Error| io::Error::other(format!("{REPORT_FILE}: {error}")))
    }

    /// `None` if every binding works.
    #[must_use]
    pub fn faults(&self) -> Option<String> {
        let lines = self.failures.iter().map(|(name, cause)| format!("{name} ({cause})"));
        Some(Vec::from_iter(lines).join(", ")).filter(|it| !it.is_empty())
    }

    /// Why a locked machine is locked.
    #[must_use]
    pub fn awaited(&self) -> String {
        match self.faults() {
            Some(faults) => format!("it waits for its key from {faults}"),
            None if self.provider == "passphrase" => "the passphrase has not been entered".into(),
            None => "it is asking for its key".into(),
        }
    }
}
