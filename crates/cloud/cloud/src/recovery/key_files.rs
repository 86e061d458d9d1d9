//! The recovery keys of a command. They are kept offline, so no message can know their paths: a
//! command that was pasted asks for them.

use std::io::{IsTerminal as _, Write as _, stderr, stdin};
use std::path::PathBuf;

use casemate_backup::Signer;
use casemate_sdk::admin::backup::RecoveryKey;

use crate::backup::recovery_key;
use crate::error::{Exit, Result};

#[derive(clap::Args)]
pub(crate) struct KeyFiles {
    /// The recovery key; may be repeated after a rotation [default: ask on the terminal]
    #[arg(long = "recovery-key", value_name = "FILE")]
    recovery_keys: Vec<PathBuf>,
}

impl KeyFiles {
    pub(crate) fn ask_if_absent(&mut self) -> Result<()> {
        if self.recovery_keys.is_empty() && stdin().is_terminal() {
            let mut question = "Path of the recovery key";
            while let Some(file) = ask(question)? {
                match recovery_key::read(&file) {
                    Ok(_) => {
                        self.recovery_keys.push(file);
                        question = "Path of a further recovery key, or Enter if there is none";
                    }
                    Err(error) => writeln!(stderr(), "{error}")?,
                }
            }
        }
        if self.recovery_keys.is_empty() {
            return Err(
                Exit::Configuration.because("name the recovery key's file with --recovery-key")
            );
        }
        Ok(())
    }

    pub(crate) fn read(&self) -> Result<Vec<RecoveryKey>> {
        self.recovery_keys.iter().map(|file| recovery_key::read(file)).collect()
    }

    pub(super) fn newest_signer(&self) -> Result<Option<Signer>> {
        recovery_key::newest_signer(&self.recovery_keys)
    }
}

/// `None` for an empty answer.
fn ask(question: &str) -> Result<Option<PathBuf>> {
    write!(stderr(), "{question}: ")?;
    let mut answer = String::new();
    stdin().read_line(&mut answer)?;
    Ok(Some(answer.trim()).filter(|it| !it.is_empty()).map(PathBuf::from))
}
