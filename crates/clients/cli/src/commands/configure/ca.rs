//! The CA under which `configure` verifies a cluster.

use std::path::{Path, PathBuf};

use casemate_keyfile::read_certificates;

use super::document::Document;
use crate::error::{CliError, Result, usage};
use crate::invocation::is_configure_tool;

/// Where AWS's instructions put the CA certificate.
const AWS_CA: &str = if cfg!(windows) {
    r"C:\ProgramData\Amazon\CloudHSM\customerCA.crt"
} else {
    "/opt/cloudhsm/etc/customerCA.crt"
};

pub(super) struct Ca {
    path: PathBuf,
    anchors: Option<Vec<Vec<u8>>>,
}

impl Ca {
    /// Takes `--hsm-ca-cert`, or else the CA of `document`, or else AWS's default. AWS's tools set
    /// one thing at a time, so under their names the last two files need not exist yet.
    pub(super) fn choose(option: Option<&Path>, document: &Document) -> Result<Self> {
        let named = option.map(Path::to_owned).or_else(|| document.file("cluster", "ca"));
        let path = named.unwrap_or_else(|| AWS_CA.into());
        if option.is_some() || !matches!(path.try_exists(), Ok(false)) {
            return Ok(Self { anchors: Some(read_certificates(&path)?), path });
        }

        if is_configure_tool() {
            return Ok(Self { path, anchors: None });
        }
        Err(usage(format!("pass --hsm-ca-cert, or copy the CA certificate to {}", path.display())))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn into_path(self) -> PathBuf {
        self.path
    }

    /// The certificates, unless their file is not there yet.
    pub(super) fn anchors(&self) -> Option<&[Vec<u8>]> {
        self.anchors.as_deref()
    }

    /// Adds to a failed verification which file was used, because the user may not have named it.
    pub(super) fn explain(&self, error: impl Into<CliError>) -> CliError {
        error.into().with_hint(format!(
            "the CA was read from {}; name another with --hsm-ca-cert",
            self.path.display()
        ))
    }
}
