//! Examines whether this machine's disk holds secrets in plaintext, and reads the state of its
//! seal. A sealed host keeps its secrets encrypted under a key that a TPM, a Tang server or a
//! passphrase releases.

use casemate_aws_wire::Timestamp;
use casemate_control_plane::seal_report::SealReport;
use casemate_health::secrets::{Seal, Secrets, Storage};
use casemate_installation::config::{Config, DriverKind};
use casemate_installation::error::Result;
use casemate_installation::risks::Risks;
use casemate_secrets::disks::{is_in_memory, unencrypted_swap};
use casemate_secrets::{Sealing, exposures, has_host_seal};

fn read_seal(config: &Config, recovery_keys: &[Vec<u8>]) -> Seal {
    let mut seal = match SealReport::read() {
        Ok(report) => Seal::of(report, Timestamp::now().seconds()),
        Err(error) => Seal { report_failure: Some(error.to_string()), ..Seal::default() },
    };

    // The API's generated key is in use only if the operator has not named a key.
    let api_key = config.tls.key.clone().unwrap_or_else(|| config.generated_identity());
    let files = exposures::exposed_private_keys([api_key]).unwrap_or_default();
    seal.exposed_files.extend(files.iter().map(|it| it.display().to_string()));

    match exposures::still_open(recovery_keys) {
        Ok(exposed) if exposed.is_empty() => seal,
        Ok(exposed) => Seal { had_plaintext: Some(true), exposed, ..seal },
        Err(_) => Seal { had_plaintext: seal.had_plaintext.filter(|it| *it), ..seal },
    }
}

/// `sealing` says how the credentials file is protected, and is `None` if the file is unreadable.
pub(crate) fn examine(
    config: &Config,
    sealing: Option<Sealing>,
    recovery_keys: &[Vec<u8>],
) -> Result<Secrets> {
    let declared = Secrets { is_disk_encrypted: config.disk_encrypted, ..Secrets::default() };
    // A pod cannot see where Kubernetes stores its Secrets, nor the disks of its node.
    if config.driver == DriverKind::Kubernetes {
        return Ok(declared);
    }

    let mut files = casemate_seal::plaintext_secrets(config);
    if config.has_database_password() && !is_in_memory(&config.file) {
        files.push(config.file.clone());
    }

    Ok(Secrets {
        credentials: match sealing {
            Some(Sealing::Sealed) => Storage::Sealed,
            Some(_) if !is_in_memory(&config.hsms.credentials_file()) => Storage::Plaintext,
            _ => Storage::Elsewhere,
        },
        plaintext_files: files.iter().map(|it| it.display().to_string()).collect(),
        unencrypted_swap: unencrypted_swap().ok(),
        seal: has_host_seal().then(|| read_seal(config, recovery_keys)),
        risks: Risks::of(&config.file).list()?,
        ..declared
    })
}
