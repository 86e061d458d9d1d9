//! The library between `C_Initialize` and `C_Finalize`: one slot for each configured cluster.

use std::collections::BTreeMap;

use casemate_sdk::ConfigFile;
use cryptoki_sys as ck;

use crate::code::{Code, Result};
use crate::handles::SLOTS_MAX;
use crate::token::Token;

/// The label of slot 0, unless its configuration sets one.
const DEFAULT_LABEL: &str = "casemate";

/// Slot 0 is the cluster of `casemate.toml`. The files in `casemate.d` follow, sorted by name.
pub(crate) struct Library(BTreeMap<ck::CK_SLOT_ID, Token>);

impl Library {
    /// Reads the configuration, without connecting.
    ///
    /// # Errors
    /// `CKR_GENERAL_ERROR` without a usable configuration: the log says what is wrong with it.
    pub(crate) fn new() -> Result<Self> {
        let file = ConfigFile::find();
        let first = crate::log::start(file.as_ref().ok().map(|file| &file.config));
        let file = file.map_err(|cause| {
            tracing::error!(%cause, "casemate cannot start");
            Code::GENERAL_ERROR
        })?;
        // `find` logs this too, but the first time there is no log yet.
        if first && let Some(warning) = &file.warning {
            tracing::warn!("{warning}");
        }
        let further = ConfigFile::further_paths(&file.path);
        let mut tokens = BTreeMap::from([(0, Token::new(0, file, DEFAULT_LABEL))]);
        for (slot, path) in (1..).zip(further) {
            if slot == SLOTS_MAX {
                tracing::warn!(file = %path.display(), "only {SLOTS_MAX} clusters get a slot");
                break;
            }
            // A broken file leaves a gap, so that the other slots keep their ids.
            match ConfigFile::load(&path) {
                Ok(file) => {
                    let name = path.file_stem().unwrap_or_default().to_string_lossy();
                    tokens.insert(slot, Token::new(slot, file, &name));
                }
                Err(cause) => tracing::error!(%cause, slot, "a configured cluster gets no slot"),
            }
        }
        Ok(Self(tokens))
    }

    pub(crate) fn slots(&self) -> Vec<ck::CK_SLOT_ID> {
        self.0.keys().copied().collect()
    }

    pub(crate) fn token(&self, slot: ck::CK_SLOT_ID) -> Option<&Token> {
        self.0.get(&slot)
    }
}
