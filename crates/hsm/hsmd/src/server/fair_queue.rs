//! A round-robin queue: a busy client delays only its own requests.

use std::collections::{BTreeMap, VecDeque};

/// The capacity, shared equally among the clients that have items queued.
const WAITING_MAX: usize = 4_096;
/// The least share, however many clients there are.
const SHARE_MIN: usize = 16;

/// One FIFO queue per client.
pub(crate) struct FairQueue<C, T> {
    waiting: BTreeMap<C, VecDeque<T>>,
    /// Clients with queued items, in serving order.
    order: VecDeque<C>,
    count: usize,
}

impl<C, T> Default for FairQueue<C, T> {
    fn default() -> Self {
        Self { waiting: BTreeMap::new(), order: VecDeque::new(), count: 0 }
    }
}

impl<C: Ord + Clone, T> FairQueue<C, T> {
    /// Queues an item, or returns it if the client's share is full.
    pub(crate) fn push(&mut self, client: &C, item: T) -> Result<(), T> {
        let clients = self.waiting.len() + usize::from(!self.waiting.contains_key(client));
        let share = (WAITING_MAX / clients).max(SHARE_MIN);
        let waiting = self.waiting.entry(client.clone()).or_default();
        if waiting.len() >= share {
            return Err(item);
        }
        if waiting.is_empty() {
            self.order.push_back(client.clone());
        }
        waiting.push_back(item);
        self.count += 1;
        Ok(())
    }

    /// Takes the oldest item of the next client.
    pub(crate) fn pop(&mut self) -> Option<T> {
        let client = self.order.pop_front()?;
        let waiting = self.waiting.get_mut(&client)?;
        let item = waiting.pop_front()?;
        self.count -= 1;
        if waiting.is_empty() {
            self.waiting.remove(&client);
        } else {
            self.order.push_back(client);
        }
        Some(item)
    }

    pub(crate) const fn len(&self) -> usize {
        self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_take_turns_and_each_is_served_in_order() {
        let mut queue = FairQueue::default();
        for number in 0..4 {
            queue.push(&'a', ('a', number)).unwrap();
        }
        for number in 0..2 {
            queue.push(&'b', ('b', number)).unwrap();
        }
        assert_eq!(queue.len(), 6);
        let order: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(order, [('a', 0), ('b', 0), ('a', 1), ('b', 1), ('a', 2), ('a', 3)]);
        assert_eq!(queue.len(), 0);
        // Idle clients take no memory.
        assert!(queue.waiting.is_empty() && queue.order.is_empty());
    }

    #[test]
    fn a_client_at_its_limit_leaves_space_for_others() {
        let mut queue = FairQueue::default();
        let filled = (0..).take_while(|number| queue.push(&0, *number).is_ok()).count();
        assert_eq!(filled, WAITING_MAX);
        assert_eq!(queue.push(&0, 7), Err(7));
        for client in 1..=1_000 {
            queue.push(&client, 1).unwrap();
        }
        assert_eq!(queue.push(&0, 7), Err(7));
        for _ in 1..SHARE_MIN {
            queue.push(&1_000, 1).unwrap();
        }
        assert_eq!(queue.push(&1_000, 7), Err(7));
    }
}
