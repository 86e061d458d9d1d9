//! HSM-generated IVs for `CKM_AES_GCM`.
//!
//! PKCS#11 2.40 cannot ask for a generated IV. AWS CloudHSM's convention is to pass 12 zero bytes,
//! which the library overwrites. The `cloudhsm` profile and FIPS mode follow it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use casemate_sdk::{Client, Mechanism, Profile};

use crate::code::{Code, Result};

type Iv = [u8; Mechanism::GENERATED_IV_LEN];

/// How many generated IVs are recognized when they are passed in again.
const REMEMBERED: usize = 1_024;

/// The caller's `pIv`, and what it held when the mechanism was read.
pub(crate) struct IvBuffer {
    pointer: *mut Iv,
    initial: Iv,
}

// SAFETY: the buffer is accessed only during a call on its session, from whichever thread makes it.
unsafe impl Send for IvBuffer {}

impl IvBuffer {
    /// Returns `None` unless `iv`, a copy of the buffer, has the length of a generated IV.
    ///
    /// # Safety
    /// If the application asks for a generated IV, `pointer` stays writable until the operation ends.
    pub(crate) unsafe fn new(pointer: *mut u8, iv: &[u8]) -> Option<Self> {
        Some(Self { pointer: pointer.cast(), initial: iv.try_into().ok()? })
    }
}

/// Decides which encryptions get a generated IV.
#[derive(Default)]
pub(crate) struct IvPolicy {
    zero_uses: AtomicU64,
    generated: Mutex<VecDeque<Iv>>,
}

impl IvPolicy {
    /// Whether the HSM generates the IV for this buffer.
    pub(crate) fn generates(&self, client: &Client, buffer: &IvBuffer) -> Result<bool> {
        let cloudhsm = client.profile() == Profile::CloudHsm;
        if buffer.initial == Iv::default() {
            return Ok(cloudhsm || client.is_fips()?);
        }
        // A program that does not clear its buffer between messages would repeat the nonce.
        let generated = || self.generated.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(cloudhsm && generated().contains(&buffer.initial))
    }

    /// Records that the caller's own IV is used, and warns once if it is zero repeatedly.
    pub(crate) fn note_supplied(&self, buffer: &IvBuffer) {
        if buffer.initial == Iv::default() && self.zero_uses.fetch_add(1, Ordering::Relaxed) == 1 {
            tracing::warn!(
                "CKM_AES_GCM was used repeatedly with an all-zero IV, which is insecure under one key; \
                 to have the HSM generate IVs as AWS CloudHSM does, set profile = \"cloudhsm\" under \
                 [client] in casemate.toml, or CASEMATE_PROFILE=cloudhsm"
            );
        }
    }

    /// Writes a generated IV to the caller's buffer.
    pub(crate) fn deliver(&self, buffer: IvBuffer, iv: Option<&[u8]>) -> Result<()> {
        let iv: Iv = iv.and_then(|iv| iv.try_into().ok()).ok_or(Code::DEVICE_ERROR)?;
        // SAFETY: the contract of `IvBuffer::new`; a byte array needs no alignment.
        let target = unsafe { &mut *buffer.pointer };
        if *target != buffer.initial {
            tracing::error!("pIv changed after C_EncryptInit: the generated IV cannot be returned");
            return Err(Code::MECHANISM_PARAM_INVALID);
        }
        *target = iv;
        let mut generated = self.generated.lock().unwrap_or_else(PoisonError::into_inner);
        generated.push_front(iv);
        generated.truncate(REMEMBERED);
        Ok(())
    }
}
