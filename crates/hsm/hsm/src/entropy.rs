//! Time and randomness, which the caller supplies.
//!
//! Ids and nonces come from an injected [`Entropy`], so that a simulation can replay a seed. Key material, IVs and
//! seals use only `casemate_crypto::random`, which cannot be seeded.

/// A source of random ids and nonces.
pub trait Entropy: Send + Sync {
    /// Fills `out` with random bytes.
    fn fill(&self, out: &mut [u8]);
}

/// The entropy of a real HSM: the cryptographic library's RNG.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn fill(&self, out: &mut [u8]) {
        casemate_crypto::random::fill(out);
    }
}

pub(crate) fn random_bytes<const N: usize>(entropy: &dyn Entropy) -> [u8; N] {
    let mut bytes = [0; N];
    entropy.fill(&mut bytes);
    bytes
}

/// A point in time: milliseconds since 1970-01-01 UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub u64);

impl Time {
    /// Returns the time `ms` milliseconds later.
    #[must_use]
    pub const fn after_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Returns the milliseconds elapsed since `earlier`, or 0 if that is in the future.
    #[must_use]
    pub const fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Whether `ms` have elapsed. Also true if the clock was set back, so that nothing waits for it to catch up.
    #[must_use]
    pub(crate) const fn has_passed(self, ms: u64, since: Self) -> bool {
        self.0 < since.0 || self.ms_since(since) >= ms
    }

    /// Returns whole seconds since 1970.
    #[must_use]
    pub const fn seconds(self) -> u64 {
        self.0 / 1_000
    }
}
