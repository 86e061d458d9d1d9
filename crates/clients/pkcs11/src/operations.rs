//! The operations that a session has started: the SDK's streams, plus PKCS#11's state.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use casemate_sdk::{
    Attributes, Buffer, Cipher, Ciphertext, Digest, KeyInfo, KeyType, Mechanism, Object, Search,
    Signer, Verifier,
};
use cryptoki_sys as ck;

use crate::gcm_iv::IvBuffer;
use crate::prefetch::SearchId;

/// The active operations of a session, at most one of each kind.
#[derive(Default)]
pub(crate) struct Active {
    pub(crate) find: Option<Finding>,
    pub(crate) digest: Option<Digesting>,
    pub(crate) sign: Option<Signing>,
    pub(crate) verify: Option<Verifying>,
    pub(crate) encrypt: Option<Ciphering>,
    pub(crate) decrypt: Option<Ciphering>,
    pub(crate) message_encrypt: Option<Object>,
    pub(crate) message_decrypt: Option<Object>,
    pub(crate) wrapped: Option<KeptWrap>,
}

impl Active {
    /// Ends the operations with these `CKF_*` flags.
    pub(crate) fn cancel(&mut self, flags: ck::CK_FLAGS) {
        let has = |flag: ck::CK_FLAGS| flags & flag != 0;
        if has(ck::CKF_FIND_OBJECTS) {
            self.find = None;
        }
        if has(ck::CKF_DIGEST) {
            self.digest = None;
        }
        if has(ck::CKF_SIGN) {
            self.sign = None;
        }
        if has(ck::CKF_VERIFY) {
            self.verify = None;
        }
        if has(ck::CKF_ENCRYPT) {
            self.encrypt = None;
        }
        if has(ck::CKF_DECRYPT) {
            self.decrypt = None;
        }
        if has(ck::CKF_MESSAGE_ENCRYPT) {
            self.message_encrypt = None;
        }
        if has(ck::CKF_MESSAGE_DECRYPT) {
            self.message_decrypt = None;
        }
    }
}

/// All that the result of a `C_WrapKey` depends on in this process.
#[derive(PartialEq)]
pub(crate) struct WrapRequest {
    pub(crate) mechanism: Mechanism,
    /// The wrapping key and the wrapped key.
    pub(crate) handles: (ck::CK_OBJECT_HANDLE, ck::CK_OBJECT_HANDLE),
    pub(crate) login_generation: u64,
    /// See [`crate::token::Token::writes`].
    pub(crate) writes: u64,
}

/// A wrapped key of which the program has so far got only the length.
pub(crate) struct KeptWrap {
    pub(crate) request: WrapRequest,
    pub(crate) sent: Instant,
    pub(crate) result: Ciphertext,
}

impl KeptWrap {
    /// Bounds how late another client's change of the keys is noticed.
    const LIFETIME: Duration = Duration::from_secs(1);

    pub(crate) fn answers(&self, request: &WrapRequest, now: Instant) -> bool {
        self.request == *request && now.saturating_duration_since(self.sent) < Self::LIFETIME
    }
}

pub(crate) struct Finding {
    pub(crate) id: SearchId,
    pub(crate) search: Search,
    pub(crate) filter: Attributes,
    /// Whether its next page has the objects' public attributes.
    pub(crate) prefetches: bool,
    /// How many objects its pages have had.
    pub(crate) fetched: usize,
    /// The key types that match, if there are several, which a filter cannot express.
    pub(crate) key_types: Option<[KeyType; 2]>,
    /// Matches not yet returned; session objects come first.
    pub(crate) found: VecDeque<ck::CK_OBJECT_HANDLE>,
}

pub(crate) struct Digesting {
    pub(crate) digest: Digest,
    pub(crate) length: usize,
    pub(crate) multi_part: bool,
}

pub(crate) struct Signing {
    pub(crate) signer: Signer,
    /// A token key's reference, for the log.
    pub(crate) reference: Option<u64>,
    pub(crate) length: usize,
    pub(crate) multi_part: bool,
    /// A context-specific login is still required.
    pub(crate) needs_login: bool,
}

pub(crate) struct Verifying {
    pub(crate) verifier: Verifier,
    pub(crate) multi_part: bool,
    /// The signature passed to `C_VerifySignatureInit`.
    pub(crate) signature: Option<Buffer>,
}

pub(crate) struct Ciphering {
    pub(crate) cipher: Cipher,
    pub(crate) key: KeyInfo,
    /// A token key's reference, for the log.
    pub(crate) reference: Option<u64>,
    /// The input is an RSA ciphertext that may lack its leading zero bytes.
    pub(crate) is_number: bool,
    pub(crate) multi_part: bool,
    /// A context-specific login is still required.
    pub(crate) needs_login: bool,
    /// Where a generated IV goes.
    pub(crate) iv: Option<IvBuffer>,
    /// A result that did not fit the caller's buffer, kept for the next call.
    pub(crate) ready: Option<Buffer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Encrypt,
    Decrypt,
}
