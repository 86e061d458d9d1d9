//! Authenticates records with a MAC. Somebody who can write to the database can then delete a
//! record or replay an old version, but cannot forge, edit or move one. A read *refuses* a record
//! that fails [`Authenticator::verify`].

pub(crate) mod mac;
mod review;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

pub use self::mac::RecordKeys;
use self::mac::{Place, Verdict};
pub use self::review::{Review, Trust};
use crate::{Database, Error, Result, lock};

/// The most refused records that are remembered and reported. Further ones are only counted.
const REFUSALS_KEPT: usize = 1_000;
/// Messages truncate the id, because whoever forges a record can choose an id of any length.
const ID_CHARACTERS_SHOWN: usize = 300;

/// A record that is not authentic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Refusal {
    /// The record's table.
    pub table: String,
    /// The record's id.
    pub id: String,
    /// Why the record was refused.
    pub cause: &'static str,
}

impl Refusal {
    fn of(place: Place<'_>, verdict: Verdict) -> Option<Self> {
        let cause = match verdict {
            Verdict::Current | Verdict::Accepted => return None,
            Verdict::NoMac => "it has no MAC",
            Verdict::WrongMac => "it was edited or moved, or its MAC is under another key",
        };
        Some(Self { table: place.table.into(), id: place.id.into(), cause })
    }
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let id: String = self.id.chars().take(ID_CHARACTERS_SHOWN).collect();
        write!(formatter, "{} {}: {}", self.table, id.escape_debug(), self.cause)
    }
}

type Observer = Box<dyn Fn(&Refusal) + Send + Sync>;

#[derive(Default)]
pub(crate) struct Authenticator {
    keys: RwLock<Option<Arc<RecordKeys>>>,
    refused: Mutex<BTreeSet<Refusal>>,
    pub(crate) refusals: AtomicU64,
    observer: OnceLock<Observer>,
}

impl Authenticator {
    fn keys(&self) -> Option<Arc<RecordKeys>> {
        self.keys.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the body to store for a record's JSON. It has a MAC once keys have been set.
    pub(crate) fn attach(&self, place: Place<'_>, content: &str) -> Result<String> {
        let Some(keys) = self.keys() else { return Ok(content.into()) };
        let refused = || Error::NoRoomForMac(place.table.into(), place.id.into());
        keys.attach(place, content).ok_or_else(refused)
    }

    /// Checks a stored body's MAC, if MACs are required, and returns the record's JSON without it.
    pub(crate) fn verify<'a>(&self, place: Place<'_>, body: &'a str) -> Result<Cow<'a, str>> {
        let (content, mac) = mac::split(body);
        let keys = self.keys().filter(|keys| keys.required);
        let Some(refusal) =
            keys.and_then(|it| Refusal::of(place, it.verdict(place, &content, mac)))
        else {
            return Ok(content);
        };
        self.note(&refusal);
        Err(Error::Refused(Box::new(refusal)))
    }

    fn note(&self, refusal: &Refusal) {
        self.refusals.fetch_add(1, Ordering::Relaxed);
        let is_new = {
            let mut refused = lock(&self.refused);
            refused.len() < REFUSALS_KEPT && refused.insert(refusal.clone())
        };
        if let Some(observer) = self.observer.get().filter(|_| is_new) {
            observer(refusal);
        }
    }
}

impl Database {
    /// Sets the keys for all further reads and writes. Until then, no record gets or needs a MAC.
    pub fn use_record_keys(&self, keys: RecordKeys) {
        let slot = &self.shared.authenticator.keys;
        *slot.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(keys));
        self.shared.feed.publish(None);
    }

    /// See [`RecordKeys::required`].
    #[must_use]
    pub fn verifies_records(&self) -> bool {
        self.shared.authenticator.keys().is_some_and(|keys| keys.required)
    }

    /// Reports a record that is missing although another record refers to it, and returns the error
    /// for the caller.
    #[must_use]
    pub fn refuse_missing(&self, table: &str, name: &str) -> Error {
        let cause = "another record refers to it, but it was deleted or moved";
        let refusal = Refusal { table: table.into(), id: name.into(), cause };
        self.shared.authenticator.note(&refusal);
        Error::Refused(Box::new(refusal))
    }

    /// Calls `observer` the first time that this process refuses each record. Only the first
    /// observer that is registered has an effect.
    pub fn on_refusal(&self, observer: impl Fn(&Refusal) + Send + Sync + 'static) {
        self.shared.authenticator.observer.get_or_init(|| Box::new(observer));
    }
}
