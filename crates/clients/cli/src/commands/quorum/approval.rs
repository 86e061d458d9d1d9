//! The options of a command that may need a quorum.

use std::path::PathBuf;

use casemate_sdk::quorum::{Quorum, Token};
use clap::Args;

use crate::error::{Result, failed};

#[derive(Debug, Default, Args)]
pub(crate) struct Approval {
    /// Signed quorum token; repeat it if the command needs several
    #[arg(long, value_name = "FILE", aliases = ["wrapping-approval", "payload-approval"])]
    approval: Vec<PathBuf>,
    /// If the command needs approval, write a quorum token that allows only this command
    #[arg(long, value_name = "FILE")]
    request_approval: Option<PathBuf>,
}

impl Approval {
    /// Whether the user passes or requests a token.
    pub(crate) const fn is_given(&self) -> bool {
        !self.approval.is_empty() || self.request_approval.is_some()
    }

    /// Runs `work` with the signed tokens. It fails unless the command took effect.
    pub(crate) fn run<T>(&self, quorum: Quorum<'_>, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let tokens = self.approval.iter().map(|path| Token::read(path));
        let tokens = tokens.collect::<Result<Vec<_>, _>>()?;
        match (quorum.attempt(&tokens, work), &self.request_approval) {
            ((Err(_), Some(needed)), Some(path)) => {
                quorum.generate_token(&needed)?.write(path)?;
                Err(failed(format!(
                    "Quorum approval is required for this operation: have {0} signed, then run the command with --approval {0}",
                    path.display()
                )))
            }
            ((result, _), _) => result,
        }
    }
}
