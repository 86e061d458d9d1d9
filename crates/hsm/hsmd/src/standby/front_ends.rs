//! The addresses from which the provider has authenticated on the provider port.
//!
//! No configuration lists them, so a new address or address translation cannot lock KMS out of its HSMs.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

/// A running front end asks every host every few seconds.
const TERM: Duration = Duration::from_secs(3600);
const ADDRESSES_MAX: usize = 256;

/// When each was last heard.
#[derive(Default)]
pub(super) struct FrontEnds(BTreeMap<Ipv4Addr, Instant>);

impl FrontEnds {
    /// Returns whether the addresses have changed.
    pub(super) fn note(&mut self, address: Ipv4Addr, now: Instant) -> bool {
        let is_new = self.0.insert(address, now).is_none();
        let count = self.0.len();
        let oldest = self.0.values().min().copied().filter(|_| count > ADDRESSES_MAX);
        self.0.retain(|_, heard| now - *heard < TERM && Some(*heard) != oldest);
        is_new || self.0.len() != count
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.0.keys().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_address_is_forgotten() {
        let (mut known, start) = (FrontEnds::default(), Instant::now());
        let [gone, running] = [1, 2].map(Ipv4Addr::from_bits);
        assert!(known.note(gone, start) && known.note(running, start));
        assert!(!known.note(running, start + TERM / 2));
        assert!(known.note(running, start + TERM));
        assert!(known.addresses().eq([running]));
    }
}
