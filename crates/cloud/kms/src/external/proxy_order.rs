//! Decides in which order a call tries an endpoint's proxies, and tracks which proxies are failing.
//! This module does no I/O.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use casemate_xks::client::Failure;

use crate::limits::{XKS_REPORT_SECONDS, XKS_RETRY_SECONDS};

/// The outcome of a call to one proxy. If no proxy answers, the caller gets the failure with the
/// greatest outcome, which is the most informative.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    /// The proxy had not replied when the call ended.
    Silent,
    /// The proxy was unreachable, reported an internal failure, or sent a malformed reply.
    Broken,
    /// The proxy rejected the credential or the path. Either the proxy or the key store is
    /// misconfigured, and only an answer from another proxy shows which.
    Refused,
    /// The proxy gave a definite answer. That includes a denial, which must not be retried at
    /// another proxy.
    Answered,
}

impl Outcome {
    pub(super) const fn of(failure: Option<&Failure>) -> Self {
        match failure {
            Some(
                Failure::Unreachable(_)
                | Failure::Tls(_)
                | Failure::TimedOut
                | Failure::Malformed(_)
                | Failure::Unavailable
                | Failure::Internal,
            ) => Self::Broken,
            Some(Failure::AuthenticationFailed | Failure::InvalidUriPath) => Self::Refused,
            _ => Self::Answered,
        }
    }
}

pub(super) struct Attempt {
    pub(super) address: SocketAddr,
    pub(super) outcome: Outcome,
    /// Why the attempt failed. The value is meaningless if the proxy has answered.
    pub(super) failure: Failure,
}

#[derive(Default)]
pub(super) struct ProxyOrder {
    calls: usize,
    /// The last failure of each proxy that has not answered since, and when it was last tried.
    failing: BTreeMap<SocketAddr, (Instant, Failure)>,
}

impl ProxyOrder {
    /// Returns the order in which the next call tries the proxies: round-robin, with failing
    /// proxies last. Every `XKS_RETRY_SECONDS`, one call tries a failing proxy first, to see if it
    /// has recovered.
    pub(super) fn order(&mut self, addresses: &[SocketAddr], now: Instant) -> Vec<SocketAddr> {
        let mut order = addresses.to_vec();
        order.rotate_left(self.calls % addresses.len().max(1));
        self.calls = self.calls.wrapping_add(1);

        let mut failing = self.failing.iter_mut();
        let due = failing.find(|(_, (tried, _))| (now - *tried).as_secs() >= XKS_RETRY_SECONDS);
        let trial = due.map(|(address, (tried, _))| {
            *tried = now;
            *address
        });

        order.sort_by_key(|it| (Some(*it) != trial, self.failing.contains_key(it)));
        order
    }

    /// Updates the failing proxies from the attempts of one call, given in the order in which they
    /// began.
    pub(super) fn note(&mut self, attempts: &[Attempt], now: Instant) {
        let answered = attempts.iter().position(|it| it.outcome == Outcome::Answered);
        for (position, Attempt { address, outcome, failure }) in attempts.iter().enumerate() {
            let is_at_fault = match outcome {
                // A silent proxy is not blamed if it was tried after the proxy that answered,
                // because it had less time.
                Outcome::Silent => answered.is_none_or(|it| position < it),
                Outcome::Broken => true,
                Outcome::Refused => answered.is_some(),
                Outcome::Answered => {
                    self.failing.remove(address);
                    false
                }
            };
            if is_at_fault {
                self.failing.insert(*address, (now, failure.clone()));
            }
        }
    }

    pub(super) fn failures(&self, now: Instant) -> Vec<(SocketAddr, Failure)> {
        let failing = self.failing.iter();
        let recent =
            failing.filter(|(_, (tried, _))| (now - *tried).as_secs() < XKS_REPORT_SECONDS);
        recent.map(|(address, (_, failure))| (*address, failure.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Outcome::{Answered, Broken, Refused, Silent};
    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn attempts(outcomes: &[Outcome]) -> Vec<Attempt> {
        let attempt = |(port, outcome): (u16, &Outcome)| Attempt {
            address: address(port),
            outcome: *outcome,
            failure: Failure::TimedOut,
        };
        (1..).zip(outcomes).map(attempt).collect()
    }

    #[test]
    fn a_failing_proxy_gets_one_trial_at_a_time_until_it_answers() {
        let mut proxy_order = ProxyOrder::default();
        let start = Instant::now();
        let later = start + Duration::from_secs(XKS_RETRY_SECONDS);
        let firsts = |proxy_order: &mut ProxyOrder, now| {
            [(); 4].map(|()| proxy_order.order(&[1, 2].map(address), now)[0].port())
        };

        proxy_order.note(&attempts(&[Broken, Answered]), start);
        assert_eq!(firsts(&mut proxy_order, start), [2; 4]);
        assert_eq!(firsts(&mut proxy_order, later), [1, 2, 2, 2]);
        proxy_order.note(&attempts(&[Answered]), later);
        assert_eq!(firsts(&mut proxy_order, later), [1, 2, 1, 2]);
    }

    #[test]
    fn a_proxy_is_reported_only_for_its_own_recent_fault() {
        let now = Instant::now();
        for (outcomes, expected) in [
            ([Broken, Silent], vec![1, 2]),
            ([Silent, Answered], vec![1]),
            ([Answered, Silent], vec![]),
            ([Refused, Answered], vec![1]),
            ([Refused, Refused], vec![]),
        ] {
            let mut proxy_order = ProxyOrder::default();
            proxy_order.note(&attempts(&outcomes), now);
            let ports = Vec::from_iter(proxy_order.failures(now).iter().map(|it| it.0.port()));
            assert_eq!(ports, expected, "{outcomes:?}");
            assert!(proxy_order.failures(now + Duration::from_secs(XKS_REPORT_SECONDS)).is_empty());
        }
    }
}
