//! The library between `C_Initialize` and `C_Finalize`: one cluster's client, sessions and objects.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use casemate_sdk::{AttributeType, Client, ConfigFile, KeyInfo, MechanismRow, Object};
use cryptoki_sys as ck;

use crate::code::{Code, Result};
use crate::gcm_iv::IvPolicy;
use crate::objects::Objects;
use crate::sessions::{Session, Sessions};

/// The one slot: a cluster, for ever the same number.
pub(crate) const SLOT: ck::CK_SLOT_ID = 0;

/// The library.
pub(crate) struct Library {
    pub(crate) client: Client,
    pub(crate) sessions: Sessions,
    pub(crate) objects: Objects,
    pub(crate) ivs: IvPolicy,
    /// The number of the log-in that was seen last.
    log_in_seen: AtomicU64,
}

impl Library {
    /// Reads the configuration; connects to nobody.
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
        Ok(Self {
            client: Client::new(file.config).with_profile(crate::profile::select(file.profile)),
            sessions: Sessions::default(),
            objects: Objects::default(),
            ivs: IvPolicy::default(),
            log_in_seen: AtomicU64::new(0),
        })
    }

    /// Resolves a key handle; asks the cluster only the first time.
    ///
    /// # Errors
    /// `CKR_KEY_HANDLE_INVALID`.
    pub(crate) fn key(&self, handle: ck::CK_OBJECT_HANDLE) -> Result<(Object, KeyInfo)> {
        let key = self.objects.get(handle, Code::KEY_HANDLE_INVALID)?;
        if let Some(info) = self.objects.cached(handle) {
            return Ok((key, info));
        }
        let info = self.client.key_info(&key)?;
        self.objects.cache(handle, info);
        Ok((key, info))
    }

    /// Resolves a key with the checks of an `Init` function. The HSM repeats them on use.
    ///
    /// # Errors
    /// `CKR_KEY_HANDLE_INVALID`, `CKR_KEY_TYPE_INCONSISTENT`, `CKR_KEY_FUNCTION_NOT_PERMITTED`.
    pub(crate) fn key_for(
        &self,
        handle: ck::CK_OBJECT_HANDLE,
        mechanism: &MechanismRow,
        usage: AttributeType,
    ) -> Result<(Object, KeyInfo)> {
        let (key, mut info) = self.key(handle)?;
        if !mechanism.key_types.contains(&info.key_type) {
            return Err(Code(ck::CKR_KEY_TYPE_INCONSISTENT));
        }
        if !info.permits(usage) {
            // Another process may have changed the key.
            self.objects.uncache(handle);
            info = self.key(handle)?.1;
        }
        info.permits(usage).then_some((key, info)).ok_or(Code(ck::CKR_KEY_FUNCTION_NOT_PERMITTED))
    }

    /// Returns a session.
    ///
    /// # Errors
    /// `CKR_SESSION_HANDLE_INVALID`.
    pub(crate) fn session(&self, handle: ck::CK_SESSION_HANDLE) -> Result<Arc<Session>> {
        self.notice_log_in();
        self.sessions.get(handle)
    }

    /// Forgets what was bound to an earlier log-in, when there is another or none: it may have changed by itself, in the middle of a call.
    fn notice_log_in(&self) {
        let number = self.client.login_generation();
        if self.log_in_seen.load(Ordering::Relaxed) != number {
            self.log_in_seen.store(number, Ordering::Relaxed);
            self.objects.forget_other_logins(|| self.client.login_generation());
        }
    }

    /// Whether somebody is logged in.
    pub(crate) fn is_logged_in(&self) -> bool {
        self.client.is_logged_in()
    }

    /// Ends the log-in, and what depends on it.
    ///
    /// # Errors
    /// `CKR_USER_NOT_LOGGED_IN`.
    pub(crate) fn log_out(&self) -> Result<()> {
        if !self.is_logged_in() {
            return Err(Code::USER_NOT_LOGGED_IN);
        }
        self.objects.forget_all();
        end_log_in(&self.client);
        // What was under way meanwhile may have made more.
        self.objects.forget_all();
        Ok(())
    }
}

/// Ends a log-in, if there is one. Here that cannot fail; what could not be revoked is said (design §6).
pub(crate) fn end_log_in(client: &Client) {
    if client.is_logged_in()
        && let Err(cause) = client.logout()
    {
        tracing::warn!(%cause, "the logout did not reach the cluster: the ticket stays valid until it expires");
    }
}
