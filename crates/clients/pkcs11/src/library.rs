//! The library between `C_Initialize` and `C_Finalize`: one token for each configured cluster.

use cryptoki_sys as ck;

use crate::code::{Code, Result};
use crate::handles::token_of;
use crate::slots::Slots;
use crate::token::Token;

/// The tokens, in the order of their slots.
pub(crate) struct Library {
    tokens: Vec<Token>,
    /// Never changes, so that a forked child can read it without a lock.
    configuration: Slots,
}

impl Library {
    /// Reads the configuration, without connecting. `parent` is the library of the process that forked this one.
    ///
    /// # Errors
    /// `CKR_GENERAL_ERROR` without a usable configuration: the log says what is wrong with it.
    pub(crate) fn new(parent: Option<&Self>) -> Result<Self> {
        let configuration = Slots::read_or_inherit(parent.map(|parent| &parent.configuration));
        let main = configuration.as_ref().ok().and_then(|it| it.slots.first());
        let first = crate::log::start(main.map(|slot| &slot.file.config));
        // The search logs this too, but the first time there is no log yet.
        if let Some(warning) = main.filter(|_| first).and_then(|slot| slot.file.warning.as_ref()) {
            tracing::warn!("{warning}");
        }
        let configuration = configuration.map_err(|cause| {
            tracing::error!(%cause, "casemate cannot start");
            Code::GENERAL_ERROR
        })?;
        for cause in &configuration.problems {
            tracing::error!(%cause, "a configured cluster gets no slot");
        }
        let slots = configuration.slots.iter().cloned().enumerate();
        let tokens = slots.map(|(index, slot)| Token::new(index, slot)).collect();
        Ok(Self { tokens, configuration })
    }

    pub(crate) fn slots(&self) -> Vec<ck::CK_SLOT_ID> {
        self.tokens.iter().map(|token| token.slot).collect()
    }

    pub(crate) fn token(&self, slot: ck::CK_SLOT_ID) -> Option<&Token> {
        self.tokens.iter().find(|token| token.slot == slot)
    }

    pub(crate) fn token_of_session(&self, session: ck::CK_SESSION_HANDLE) -> Option<&Token> {
        self.tokens.get(token_of(session)?)
    }
}
