//! The arguments that name recovery keys, and those that ask for a new one.

use std::path::PathBuf;

use casemate_installation::error::Result;
use casemate_installation::recovery_key::key_files::KeyFiles;
use casemate_installation::recovery_key::new_key::KeyOptions;
use casemate_usage::secrets::SHARES_MAX;

#[derive(clap::Args)]
pub(crate) struct KeyArguments {
    /// The recovery key, or - for standard input; repeat for each share, earlier key or NAME.signer [default: ask on the terminal]
    #[arg(long = "recovery-key", value_name = "FILE")]
    recovery_keys: Vec<PathBuf>,
    /// Passphrase file for each encrypted key; prompted for if omitted
    #[arg(long, value_name = "FILE")]
    passphrase_file: Vec<PathBuf>,
}

impl KeyArguments {
    pub(crate) const fn names_a_key(&self) -> bool {
        !self.recovery_keys.is_empty()
    }

    pub(crate) fn first_passphrase_file(&self) -> Option<&PathBuf> {
        self.passphrase_file.first()
    }

    pub(crate) fn unlock(&self) -> Result<KeyFiles> {
        KeyFiles::unlock(&self.recovery_keys, &self.passphrase_file)
    }
}

#[derive(clap::Args, Clone)]
pub(crate) struct NewKeyArguments {
    /// Split the recovery key into this many shares: NAME-1.key and so on [default: as the current key, or 1]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=i64::from(SHARES_MAX)))]
    shares: Option<u8>,
    /// Number of shares needed to decrypt a backup
    #[arg(long, requires = "shares", value_parser = clap::value_parser!(u8).range(1..=i64::from(SHARES_MAX)))]
    threshold: Option<u8>,
    /// Prompt for a passphrase to encrypt each file with
    #[arg(long)]
    passphrase: bool,
    /// File with the passphrase; pass it once for all shares, or once for each
    #[arg(long, value_name = "FILE")]
    passphrase_file: Vec<PathBuf>,
    /// Generate no key, and use this public key from `casemate cluster backup-key generate`
    #[arg(long, value_name = "NAME.pub", conflicts_with_all = ["shares", "threshold", "passphrase", "passphrase_file"])]
    recipient: Option<PathBuf>,
}

impl NewKeyArguments {
    pub(crate) fn options(&self) -> KeyOptions {
        let Self { shares, threshold, passphrase, passphrase_file, recipient } = self.clone();
        KeyOptions { shares, threshold, passphrase, passphrase_file, recipient }
    }
}

#[cfg(test)]
mod tests {
    use casemate_control_plane::KeyForm;
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        key: NewKeyArguments,
    }

    fn parse(words: &str) -> KeyOptions {
        Line::parse_from(["test"].into_iter().chain(words.split_whitespace())).key.options()
    }

    #[test]
    fn a_new_key_is_held_as_the_current_one_unless_the_options_choose_its_shares() {
        let files = |shares, threshold, encrypted| KeyForm::Files { shares, threshold, encrypted };
        let forms = [
            KeyForm::PLAIN,
            files(1, 1, true),
            files(3, 2, false),
            files(3, 2, true),
            KeyForm::External,
        ];
        for current in forms {
            let form = |words| {
                let (options, repeated) = (parse(words), parse(&parse(words).words()));
                assert_eq!(options.form(current).ok(), repeated.form(current).ok());
                options.form(current).ok()
            };
            let (same, encrypted) = match current {
                KeyForm::Files { shares, threshold, .. } => {
                    (Some(current), Some(files(shares, threshold, true)))
                }
                KeyForm::External => (None, None),
            };
            assert_eq!((form(""), form("--passphrase-file p")), (same, encrypted));
            assert_eq!(form("--shares 1"), Some(KeyForm::PLAIN));
            assert_eq!(form("--shares 5 --threshold 3 --passphrase"), Some(files(5, 3, true)));
            assert_eq!(form("--recipient a.pub"), Some(KeyForm::External));
            assert_eq!((form("--shares 3"), form("--shares 2 --threshold 3")), (None, None));
        }
    }
}
