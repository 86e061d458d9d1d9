//! `installation seal-credentials`, which seals only the credentials, and only with the TPM.

use std::path::Path;

use casemate_installation::config::Config;
use casemate_installation::error::Result;
use casemate_installation::service_user::check_root;
use casemate_seal::credentials_only::{self, Sealed, Unit};

use super::transfer::Transfer;
use crate::shell::Shell;

#[derive(clap::Args)]
pub(crate) struct SealCredentials {
    /// The PCRs that the TPM checks before it releases a new key
    #[arg(long, default_value = "7")]
    pcrs: String,
    /// Neither configure nor restart casemate-cloud.service
    #[arg(long)]
    no_unit: bool,
    #[command(flatten)]
    transfer: Transfer,
    /// Store the credentials in plaintext again, and delete the key
    #[arg(long, group = "mode")]
    undo: bool,
}

impl SealCredentials {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let config = Config::load(config_file)?;
        check_root()?;
        let has_seal = casemate_secrets::has_host_seal();
        if self.transfer.export || self.transfer.import && has_seal {
            return self.transfer.run(config_file);
        }
        if has_seal {
            return match self.undo {
                true => super::seal::undo(Some(&config)),
                false => Err("this host has a seal: use `casemate-cloud installation seal`".into()),
            };
        }

        let unit = Unit { is_managed: !self.no_unit };
        if self.undo {
            credentials_only::undo(&config, unit)?;
            println!("The credentials are not sealed.");
            return Ok(());
        }

        let shell = Shell::of(config_file);
        let sealed = credentials_only::seal(&config, &self.pcrs, self.transfer.import, unit)?;
        if sealed == Sealed::OnceCreated {
            println!(
                "This host has its key. The credentials will be sealed when they are created or restored."
            );
            return Ok(());
        }
        println!("The credentials are sealed. Run casemate-cloud's commands as root on this host.");
        if sealed == Sealed::AfterPlaintext {
            let advice = "Free blocks and snapshots of the disk may keep the plaintext: `casemate-cloud \
                rotate credentials --new-key /dev/shm/recovery-new.key` retires it.";
            println!("{}", shell.complete(&advice));
        }
        Ok(())
    }
}
