//! The token in one slot: a cluster's client and login, with its sessions and objects.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use casemate_sdk::{AttributeType, Client, KeyInfo, MechanismRow, Object};
use cryptoki_sys as ck;

use crate::code::{Code, Result};
use crate::gcm_iv::IvPolicy;
use crate::objects::Objects;
use crate::prefetch::Prefetch;
use crate::refusals;
use crate::sessions::{Session, Sessions};
use crate::slots::Slot;

/// One configured cluster.
pub(crate) struct Token {
    pub(crate) slot: ck::CK_SLOT_ID,
    pub(crate) label: String,
    pub(crate) serial: String,
    pub(crate) client: Client,
    pub(crate) sessions: Sessions,
    pub(crate) objects: Objects,
    pub(crate) prefetch: Prefetch,
    pub(crate) ivs: IvPolicy,
    /// Counts this process's changes and destructions of objects.
    pub(crate) writes: AtomicU64,
    /// The last login generation that was seen.
    log_in_seen: AtomicU64,
}

impl Token {
    /// Does not connect yet.
    pub(crate) fn new(index: usize, Slot { id, label, file }: Slot) -> Self {
        Self {
            slot: id,
            label,
            serial: file.token_serial().unwrap_or_default(),
            client: Client::new(file.config)
                .with_profile(crate::profile::select(file.profile))
                .with_public_objects(file.public_objects),
            sessions: Sessions::new(index),
            objects: Objects::default(),
            prefetch: Prefetch::new(file.prefetch_attributes),
            ivs: IvPolicy::default(),
            writes: AtomicU64::new(0),
            log_in_seen: AtomicU64::new(0),
        }
    }

    /// Resolves a key handle. Only the first call asks the cluster.
    pub(crate) fn key(&self, handle: ck::CK_OBJECT_HANDLE) -> Result<(Object, KeyInfo)> {
        let key = self.objects.get(handle, Code::KEY_HANDLE_INVALID)?;
        if let Some(info) = self.objects.cached(handle) {
            return Ok((key, info));
        }
        let info = self.client.key_info(&key)?;
        // The application may have the handle from elsewhere, such as the CLI's `key-reference`.
        if let (Some(reference), None) = (key.reference(), key.fingerprint()) {
            self.objects.token.handle(&self.client.pin(reference)?);
        }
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
            let cause = format_args!("{} does not work with a key of this type", mechanism.name);
            return Err(Code(ck::CKR_KEY_TYPE_INCONSISTENT).because(cause));
        }
        if !info.permits(usage) {
            // Another process may have changed the key.
            self.objects.uncache(handle);
            info = self.key(handle)?.1;
        }
        if !info.permits(usage) {
            let cause = format_args!("the key's attribute `{}` is false", usage.row().name);
            return Err(Code(ck::CKR_KEY_FUNCTION_NOT_PERMITTED).because(cause));
        }
        Ok((key, info))
    }

    pub(crate) fn session(&self, handle: ck::CK_SESSION_HANDLE) -> Result<Arc<Session>> {
        self.follow_login();
        self.sessions.get(handle)
    }

    /// Drops the objects of an earlier login. The client may log in again by itself during a call.
    fn follow_login(&self) {
        let number = self.client.login_generation();
        if self.log_in_seen.load(Ordering::Relaxed) != number {
            // First, so that no other thread skips this and reads what the earlier login has fetched.
            self.prefetch.invalidate();
            self.log_in_seen.store(number, Ordering::Relaxed);
            self.objects.forget_other_logins(|| self.client.login_generation());
        }
    }

    pub(crate) fn is_logged_in(&self) -> bool {
        self.client.is_logged_in()
    }

    /// Logs out on every HSM, and drops the session objects.
    pub(crate) fn log_out(&self) -> Result<()> {
        if !self.is_logged_in() {
            refusals::inform("C_Logout without a login");
        }
        self.log_out_by(Client::logout)
    }

    /// Like [`Self::log_out`], because the last session has closed. Many programs then log in again at once.
    pub(crate) fn log_out_implicitly(&self) -> Result<()> {
        self.log_out_by(Client::logout_soon)
    }

    fn log_out_by(&self, logout: Logout) -> Result<()> {
        if !self.is_logged_in() {
            return Err(Code::USER_NOT_LOGGED_IN);
        }
        self.objects.forget_all();
        end_log_in(&self.client, logout);
        // Concurrent calls may have created more.
        self.objects.forget_all();
        Ok(())
    }
}

type Logout = fn(&Client) -> casemate_sdk::Result<()>;

/// Logs out if logged in. A logout that does not reach the cluster is only logged.
pub(crate) fn end_log_in(client: &Client, logout: Logout) {
    if client.is_logged_in()
        && let Err(cause) = logout(client)
    {
        tracing::warn!(%cause, "the logout did not reach the cluster: the ticket stays valid until it expires");
    }
}
