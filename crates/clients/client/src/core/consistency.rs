//! Read-your-writes and monotonic reads across HSMs.
//!
//! Invariant: no result that a caller sees comes from a state older than one this client has already observed, except a
//! successful key use that the missing writes could not have prevented. It holds because replies carry an index token,
//! the client keeps the highest, and an HSM that receives a token waits until it has applied that index, or refuses. A
//! token is sent only on a connection that has not reported as much, so the usual cost is two atomic loads.
//!
//! Key use needs less than that, and must continue while followers wait for a new leader to tell them the commit index.
//! An older state can only lack a new key, or allow what was revoked since. So a use carries the highest index at which
//! the client may have observed a revocation ([`ReplyVisibility`]), and a refusal is final only after a retry with the full
//! token.
//!
//! A token is opaque after its incarnation (16 bytes) and index (8 bytes, big-endian). Indexes of different
//! incarnations are not comparable, so the token that arrived last wins.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use casemate_protocol::messages::{Answer, Ask, Reply};
use casemate_protocol::{Error, Retry};

use super::call::Failure;

/// The highest index token.
#[derive(Default)]
struct Watermark {
    token: Mutex<Vec<u8>>,
    /// The token's index, readable without the lock.
    index: AtomicU64,
}

/// How much of the replicated state a reply reveals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyVisibility {
    /// Nothing, or that a key was usable, which no later call depends on.
    Nothing,
    /// That an object was created, which an older state can only lack.
    Made,
    /// That the client's own login ended. Only this client had the ticket, so HSMs that may still accept it need no
    /// warning.
    LoggedOut,
    /// Anything, including that something was revoked.
    State,
}

impl ReplyVisibility {
    /// Classifies the successful answer to a request.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "all else shows the state")]
    pub const fn by(ask: &Ask) -> Self {
        match ask {
            Ask::Ping(_)
            | Ask::Members(_)
            | Ask::UseTicket(_)
            | Ask::Random(_)
            | Ask::DiscardObject(_)
            | Ask::Sign(_)
            | Ask::Verify(_)
            | Ask::Encrypt(_)
            | Ask::Decrypt(_) => Self::Nothing,
            Ask::GenerateKey(_)
            | Ask::GenerateKeyPair(_)
            | Ask::CreateObject(_)
            | Ask::CopyObject(_)
            | Ask::UnwrapKey(_)
            | Ask::DeriveKey(_)
            | Ask::Encapsulate(_)
            | Ask::Decapsulate(_) => Self::Made,
            Ask::LogOut(_) => Self::LoggedOut,
            _ => Self::State,
        }
    }
}

/// The highest log indexes that a client has observed on any connection.
#[derive(Default)]
pub struct ClientWatermark {
    /// For every request except key use.
    all: Watermark,
    /// For key use: it ignores replies that only created objects.
    state: Watermark,
}

/// The highest log index that an HSM has reported on one connection.
#[derive(Default)]
pub struct HsmWatermark(Watermark);

const INCARNATION_BYTES: usize = 16;

fn parts(token: &[u8]) -> Option<(&[u8], u64)> {
    let (incarnation, rest) = token.split_at_checked(INCARNATION_BYTES)?;
    Some((incarnation, u64::from_be_bytes(*rest.first_chunk::<8>()?)))
}

impl Watermark {
    fn token(&self) -> MutexGuard<'_, Vec<u8>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn index(&self) -> u64 {
        self.index.load(Ordering::Relaxed)
    }

    /// Keeps `token` if it is newer.
    fn take(&self, token: &[u8]) {
        let Some((incarnation, index)) = parts(token) else { return };
        let mut newest = self.token();
        let older = |(known, before)| known != incarnation || before < index;
        if parts(&newest).is_none_or(older) {
            token.clone_into(&mut newest);
            self.index.store(index, Ordering::Relaxed);
        }
    }
}

impl ClientWatermark {
    /// Records a reply's token and returns its answer, if it has one. `visibility` classifies a successful answer; a final
    /// refusal always reveals the state.
    pub fn read(
        &self,
        reply: Reply,
        watermark: &HsmWatermark,
        visibility: ReplyVisibility,
    ) -> Option<Result<Answer, Error>> {
        let answer = match reply.answer? {
            Answer::Error(error) => Err(Error::from(error)),
            answer => Ok(answer),
        };
        let visibility = if answer.as_ref().is_err_and(depends_on_state) {
            ReplyVisibility::State
        } else {
            visibility
        };
        self.take(&reply.index, watermark, visibility);
        Some(answer)
    }

    /// Replies to key use omit a token that the connection has already reported.
    fn take(&self, token: &[u8], watermark: &HsmWatermark, visibility: ReplyVisibility) {
        if !token.is_empty() {
            watermark.0.take(token);
        }
        let newest = match visibility {
            ReplyVisibility::Nothing => return,
            ReplyVisibility::Made => [Some(&self.all), None],
            ReplyVisibility::LoggedOut | ReplyVisibility::State => {
                [Some(&self.all), Some(&self.state)]
            }
        };
        for newest in newest.into_iter().flatten() {
            if !token.is_empty() {
                newest.take(token);
            } else if newest.index() != watermark.0.index() {
                newest.take(&watermark.0.token());
            }
        }
    }

    /// Returns the token to send, which is empty if the HSM has reported as much, and whether a refusal could be due to
    /// lag alone.
    fn for_hsm(&self, watermark: &HsmWatermark, visibility: ReplyVisibility) -> (Vec<u8>, bool) {
        let newest = if visibility == ReplyVisibility::Nothing { &self.state } else { &self.all };
        let (needed, watermark) = (newest.index(), watermark.0.index());
        let token = if needed > watermark { newest.token().clone() } else { Vec::new() };
        (token, self.all.index() > needed.max(watermark))
    }
}

/// Whether a refusal depends on replicated keys and users, and not on the HSM's health.
fn depends_on_state(error: &Error) -> bool {
    matches!(error.retry(), Retry::Never | Retry::AfterLogIn)
}

/// The consistency that one call requires, through all its attempts.
pub struct CallWatermark {
    visibility: ReplyVisibility,
    /// Whether an attempt went to an HSM that could refuse because of lag alone.
    may_be_stale: bool,
}

impl CallWatermark {
    /// Starts with what this kind of request requires.
    #[must_use]
    pub fn of(ask: Option<&Ask>) -> Self {
        Self {
            visibility: ask.map_or(ReplyVisibility::State, ReplyVisibility::by),
            may_be_stale: false,
        }
    }

    /// Returns what the answer reveals.
    #[must_use]
    pub const fn visibility(&self) -> ReplyVisibility {
        self.visibility
    }

    /// Returns the token for a request on this connection, which is empty if the HSM has reported as much.
    pub fn token(&mut self, seen: &ClientWatermark, watermark: &HsmWatermark) -> Vec<u8> {
        let (token, may_be_stale) = seen.for_hsm(watermark, self.visibility);
        self.may_be_stale |= may_be_stale;
        token
    }

    /// Classifies a refusal. One that lag could explain is retried with the full token.
    pub fn refused(&mut self, error: Error) -> Failure {
        if self.may_be_stale && depends_on_state(&error) {
            (self.may_be_stale, self.visibility) = (false, ReplyVisibility::State);
            return Failure::Outdated;
        }
        Failure::Refused(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(incarnation: u8, index: u64) -> Vec<u8> {
        [&[incarnation; 16][..], &index.to_be_bytes(), &[9; 16]].concat()
    }

    #[test]
    fn the_highest_token_goes_to_hsms_that_have_not_reported_it() {
        let (seen, first, second) =
            (ClientWatermark::default(), HsmWatermark::default(), HsmWatermark::default());
        let take = |token: &[u8], watermark: &HsmWatermark| {
            seen.take(token, watermark, ReplyVisibility::State);
        };
        let for_hsm = |watermark: &HsmWatermark| seen.for_hsm(watermark, ReplyVisibility::State).0;
        assert!(for_hsm(&first).is_empty());
        take(&token(1, 5), &first);
        assert!(for_hsm(&first).is_empty());
        assert_eq!(for_hsm(&second), token(1, 5));
        // A lagging HSM does not lower the watermark.
        take(&token(1, 3), &second);
        assert_eq!(for_hsm(&second), token(1, 5));
        take(&token(1, 6), &second);
        assert_eq!(for_hsm(&first), token(1, 6));
        // Another incarnation replaces it.
        take(&token(2, 1), &first);
        assert!(for_hsm(&first).is_empty());
        // A malformed token changes nothing.
        for malformed in [&b""[..], &[1; 23]] {
            take(malformed, &second);
        }
        assert!(for_hsm(&second).is_empty());
    }

    /// Threads process their replies in any order.
    #[test]
    fn replies_count_in_any_order() {
        let (seen, first, second) =
            (ClientWatermark::default(), HsmWatermark::default(), HsmWatermark::default());
        seen.take(&token(1, 9), &first, ReplyVisibility::Nothing);
        seen.take(&token(1, 8), &first, ReplyVisibility::Made);
        assert_eq!(seen.for_hsm(&second, ReplyVisibility::Made), (token(1, 8), false));
        assert_eq!(seen.for_hsm(&first, ReplyVisibility::Made), (vec![], false));
    }

    #[test]
    fn key_use_waits_for_revocations_but_not_for_new_objects() {
        let (seen, first, second) =
            (ClientWatermark::default(), HsmWatermark::default(), HsmWatermark::default());
        seen.take(&token(1, 5), &first, ReplyVisibility::State);
        seen.take(&token(1, 6), &first, ReplyVisibility::Made);
        seen.take(&token(1, 7), &first, ReplyVisibility::Nothing);
        let for_second = |visibility| seen.for_hsm(&second, visibility);
        assert_eq!(
            for_second(ReplyVisibility::Nothing),
            (token(1, 5), true),
            "its refusal is no proof"
        );
        assert_eq!(for_second(ReplyVisibility::Made), (token(1, 6), false));
        // The connection reported index 7 with a reply that revealed nothing, and omits it now.
        seen.take(b"", &first, ReplyVisibility::State);
        assert_eq!(for_second(ReplyVisibility::Nothing), (token(1, 7), false));
        assert_eq!(seen.for_hsm(&first, ReplyVisibility::Nothing), (vec![], false));
    }
}
