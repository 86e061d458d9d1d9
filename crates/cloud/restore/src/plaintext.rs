//! Keeps a restore from writing a sealed host's secrets to another disk in plaintext. Only the
//! replacement of that disk would undo it.

use casemate_backup::{Archive, Files};
use casemate_control_plane::quoted;
use casemate_installation::backup::installation_files::{TLS_KEY, would_expose_credentials};
use casemate_installation::config::Config;
use casemate_installation::error::{Exit, Result};
use casemate_installation::report::Report;
use casemate_secrets::disks::is_in_memory;

use crate::question;
use crate::source::Source;

const SEAL_FIRST: &str = "the backup's host was sealed, and this one is not, so the credentials would \
    be written to its disk in plaintext. First run `casemate-cloud installation seal --tpm` or \
    `casemate-cloud installation seal --passphrase`, or set `disk_encrypted = true` if this machine's \
    disks are encrypted";

/// Describes the secret of `files` that would reach this machine's disk in plaintext, and how to
/// prevent that.
fn exposure(config: &Config, files: &Files) -> Option<String> {
    if would_expose_credentials(config) {
        return Some(SEAL_FIRST.into());
    }

    // A restore cannot put a file into the seal, because it does not run as root.
    let path =
        config.tls.key.as_ref().filter(|it| !it.exists() && files.0.contains_key(TLS_KEY))?;
    if config.disk_encrypted || !casemate_secrets::has_host_seal() || is_in_memory(path.parent()?) {
        return None;
    }
    let path = quoted(&path.to_string_lossy());
    Some(format!(
        "the TLS key would be written to this sealed host's disk in plaintext. First pipe it into \
         `casemate-cloud installation seal --file {path} --group casemate-cloud`. If only the \
         backup has it, `casemate-cloud backup extract-credentials /dev/shm/extracted` writes it \
         into that directory"
    ))
}

/// Checks that `files`, which are from `generation` or earlier, can be written as safely as their
/// host kept them.
///
/// If they cannot, it asks on a terminal, and refuses after `--recovery-key -`. Otherwise the caller
/// may be a script that was written for an earlier release, so it only warns.
pub(crate) fn check(
    config: &Config,
    (archive, generation, files): (&Archive, u64, &Files),
    source: &Source,
    report: &Report,
) -> Result<()> {
    let Some(exposure) = exposure(config, files) else { return Ok(()) };

    // The host may have been sealed after the restore point, so the newest backup counts too.
    if !archive.was_sealed(generation)? && !archive.was_sealed(u64::MAX)? {
        return Ok(());
    }

    let answer = question::ask(&format!("Warning: {exposure}.\nWrite plaintext anyway?"), report)?;
    if !answer.unwrap_or_else(|| !source.keys.is_piped()) {
        return Err(
            Exit::Configuration.because(format!("nothing was restored, because {exposure}"))
        );
    }
    report.advise(
        "Warning: the backup's host was sealed, but secrets are written to this disk in plaintext. It \
         does not survive theft, even once it is sealed: see `casemate-cloud status`.",
    );
    Ok(())
}
