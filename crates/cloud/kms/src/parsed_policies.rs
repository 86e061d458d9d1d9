//! Lets cached keys share a parsed policy, because most keys of an account have the same one.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use casemate_crypto::digest::sha256;
use casemate_iam::policy::{Policy, PolicyKind};

/// The parsed policies, by the SHA-256 of the document. A policy is freed with the last cached key
/// that uses it.
#[derive(Default)]
pub(crate) struct ParsedPolicies(Mutex<HashMap<[u8; 32], Weak<Policy>>>);

impl ParsedPolicies {
    /// Returns the parsed form of `document`, or `None` if the document is malformed.
    pub(crate) fn get(&self, document: &str) -> Option<Arc<Policy>> {
        let all = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let hash = sha256(&[document.as_bytes()]);
        let known = all().get(&hash).and_then(Weak::upgrade);
        if known.is_some() {
            return known;
        }

        let policy = Arc::new(Policy::parse(document, PolicyKind::Resource).ok()?);
        let mut all = all();
        // Entries of freed policies are removed only when the map is full, which amortizes the
        // scan.
        if all.len() == all.capacity() {
            all.retain(|_, it| it.strong_count() > 0);
            let used = all.len();
            all.reserve(used);
        }

        all.insert(hash, Arc::downgrade(&policy));
        Some(policy)
    }
}
