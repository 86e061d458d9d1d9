//! What the last test of the bindings has found. Every user can read it.

use std::collections::BTreeMap;
use std::path::Path;

use casemate_aws_wire::Timestamp;
use serde::{Deserialize, Serialize};

use super::binding::Binding;
use super::memory::{Memory, READABLE};
use super::stored::Stored;
use crate::error::{Context as _, Result};

const NAME: &str = ".report.json";

#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    /// In Unix seconds.
    pub(crate) time: i64,
    /// `tpm`, `tang` or `passphrase`. It is empty if the seal has no binding.
    pub(crate) provider: String,
    pub(crate) had_plaintext: bool,
    /// Why each binding does not release the key, by its name.
    pub(crate) failures: BTreeMap<String, String>,
}

impl Report {
    pub(super) fn new(stored: Option<&Stored>, mut failures: BTreeMap<String, String>) -> Self {
        let first = stored.and_then(|it| it.bindings.first());
        if stored.is_some() && first.is_none() {
            failures.insert("the seal".into(), "it has no binding".into());
        }
        Self {
            time: Timestamp::now().seconds(),
            provider: first.map_or("", Binding::provider).into(),
            had_plaintext: stored.is_some_and(|it| it.had_plaintext),
            failures,
        }
    }

    pub(crate) fn read() -> Result<Self> {
        let path = Path::new(READABLE).join(NAME);
        serde_json::from_slice(&std::fs::read(&path).context(path.display())?)
            .context(path.display())
    }

    pub(super) fn write(&self, memory: &Memory) -> Result<()> {
        memory.announce(NAME, &serde_json::to_vec(self)?)
    }

    /// `None` if every binding works.
    pub(crate) fn faults(&self) -> Option<String> {
        let lines = self.failures.iter().map(|(name, cause)| format!("{name} ({cause})"));
        Some(Vec::from_iter(lines).join(", ")).filter(|it| !it.is_empty())
    }

    pub(super) fn awaited(&self) -> String {
        match self.faults() {
            Some(faults) => format!("it waits for its key from {faults}"),
            None if self.provider == "passphrase" => "the passphrase has not been entered".into(),
            None => "it is asking for its key".into(),
        }
    }
}

/// Why this host is locked.
pub(crate) fn awaited() -> String {
    Report::read().map_or_else(|_| "casemate-unseal.service has not run".into(), |it| it.awaited())
}
