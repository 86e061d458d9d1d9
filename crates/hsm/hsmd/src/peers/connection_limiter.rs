//! Limits connections to the peer port, so that neither unauthenticated peers nor one member can lock the others out.
//!
//! At the limit, the oldest connection of the source with the most connections is evicted. A member connects from its
//! own address and authenticates within milliseconds, so a flood only evicts itself.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

/// Connections in order of arrival. Dropping a sender closes its connection.
type Queue = VecDeque<(u64, oneshot::Sender<()>)>;

#[derive(Default)]
struct Connections {
    last: u64,
    /// Unauthenticated connections and join requests, by source.
    anonymous: BTreeMap<IpAddr, Queue>,
    members: BTreeMap<u64, Queue>,
}

pub(super) struct ConnectionLimiter {
    anonymous_max: usize,
    connections_per_member: usize,
    present: Mutex<Connections>,
}

/// A connection's slot, released on drop.
pub(super) struct Slot {
    limiter: Arc<ConnectionLimiter>,
    id: u64,
}

fn push(queue: &mut Queue, most: usize, slot: (u64, oneshot::Sender<()>)) {
    if queue.len() >= most {
        queue.pop_front();
    }
    queue.push_back(slot);
}

fn take(queue: &mut Queue, id: u64) -> Option<oneshot::Sender<()>> {
    let at = queue.iter().position(|(other, _)| *other == id)?;
    queue.remove(at).map(|(_, sender)| sender)
}

/// Groups IPv6 addresses by /64, because one machine may own a whole prefix.
fn network(source: IpAddr) -> IpAddr {
    match source.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0).into()
        }
    }
}

impl Connections {
    /// Evicts an unauthenticated connection if the limit is reached.
    fn evict_if_full(&mut self, most: usize) {
        if self.anonymous.values().map(Queue::len).sum::<usize>() < most {
            return;
        }
        // Ties go to the source with the oldest connection.
        let key = |queue: &&mut Queue| (queue.len(), queue.front().map(|slot| Reverse(slot.0)));
        if let Some(queue) = self.anonymous.values_mut().max_by_key(key) {
            queue.pop_front();
        }
    }

    fn take_anonymous(&mut self, id: u64) -> Option<oneshot::Sender<()>> {
        let found = self.anonymous.values_mut().find_map(|queue| take(queue, id));
        self.anonymous.retain(|_, queue| !queue.is_empty());
        found
    }
}

impl ConnectionLimiter {
    pub(super) fn new(anonymous_max: usize, connections_per_member: usize) -> Arc<Self> {
        Arc::new(Self { anonymous_max, connections_per_member, present: Mutex::default() })
    }

    fn present(&self) -> MutexGuard<'_, Connections> {
        self.present.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Admits a connection, evicting another if needed. The receiver completes when this one is evicted.
    pub(super) fn enter(self: &Arc<Self>, source: IpAddr) -> (Slot, oneshot::Receiver<()>) {
        let (is_open, evicted) = oneshot::channel();
        let mut present = self.present();
        present.last += 1;
        let id = present.last;
        present.evict_if_full(self.anonymous_max);
        present.anonymous.entry(network(source)).or_default().push_back((id, is_open));
        (Slot { limiter: Arc::clone(self), id }, evicted)
    }
}

impl Slot {
    /// Counts the connection against a member's limit from now on.
    pub(super) fn belongs_to(&self, member: u64) {
        let mut present = self.limiter.present();
        if let Some(sender) = present.take_anonymous(self.id) {
            let queue = present.members.entry(member).or_default();
            push(queue, self.limiter.connections_per_member, (self.id, sender));
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut present = self.limiter.present();
        if present.take_anonymous(self.id).is_none() {
            present.members.retain(|_, queue| {
                drop(take(queue, self.id));
                !queue.is_empty()
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_open(evicted: &mut oneshot::Receiver<()>) -> bool {
        evicted.try_recv() == Err(oneshot::error::TryRecvError::Empty)
    }

    #[test]
    fn among_equal_sources_the_oldest_connection_is_evicted() {
        let limiter = ConnectionLimiter::new(3, 1);
        let mut anonymous: Vec<_> =
            (1..=4).rev().map(|last| limiter.enter([192, 0, 2, last].into())).collect();
        let left: Vec<bool> = anonymous.iter_mut().map(|(_, evicted)| is_open(evicted)).collect();
        assert_eq!(left, [false, true, true, true]);
    }

    #[test]
    fn the_source_with_the_most_connections_is_evicted_first() {
        let limiter = ConnectionLimiter::new(3, 1);
        let [here, there] = ["192.0.2.1", "192.0.2.2"].map(|address| address.parse().unwrap());
        let (member, mut of_member) = limiter.enter(here);
        member.belongs_to(7);
        let (one, mut of_one) = limiter.enter(there);
        let mut anonymous: Vec<_> = (0..5).map(|_| limiter.enter(here)).collect();
        let left: Vec<bool> = anonymous.iter_mut().map(|(_, evicted)| is_open(evicted)).collect();
        assert_eq!(left, [false, false, false, true, true]);
        assert!(is_open(&mut of_one), "another source is unaffected");
        assert!(is_open(&mut of_member), "members have their own limit");
        let (again, mut of_again) = limiter.enter(here);
        again.belongs_to(7);
        assert!(!is_open(&mut of_member) && is_open(&mut of_again));
        // Dropped slots are released.
        drop((anonymous, member, again, one));
        let present = limiter.present();
        assert!(present.anonymous.is_empty() && present.members.is_empty());
    }
}
