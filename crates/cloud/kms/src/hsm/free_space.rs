//! Tracks the free capacity of each service cluster, and chooses the cluster for a new object.

use std::collections::BTreeMap;

use crate::model::records::Location;

/// How many more objects each service cluster can hold, as of the last poll that it answered.
#[derive(Default)]
pub(crate) struct FreeSpace(pub(crate) BTreeMap<String, u64>);

impl FreeSpace {
    /// The free capacity of `location`. Returns 1 if that is unknown, as for a custom key store or
    /// a cluster that has not been polled yet.
    pub(crate) fn of(&self, location: &Location) -> u64 {
        match location {
            Location::Service(name) => self.0.get(name).copied().unwrap_or(1),
            Location::Store(_) => 1,
        }
    }

    /// Returns the `locations` that are not full, in the order in which to try them.
    ///
    /// A cluster's chance to come first is proportional to its free capacity, so that the clusters
    /// share the load and fill up together.
    pub(crate) fn order(&self, mut locations: Vec<Location>, random: u64) -> Vec<Location> {
        locations.retain(|it| self.of(it) > 0);
        let total = locations.iter().map(|it| self.of(it)).sum();
        let point = random.checked_rem(total).unwrap_or(0);
        let mut passed = 0;
        let first = locations.iter().position(|it| {
            passed += self.of(it);
            point < passed
        });
        locations.rotate_left(first.unwrap_or(0));
        locations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_are_chosen_in_proportion_to_their_free_space() {
        let free_space = FreeSpace([("a".into(), 3), ("b".into(), 0), ("c".into(), 6)].into());
        let all = ["a", "b", "c", "new"].map(|it| Location::Service(it.into()));
        let orders = Vec::from_iter((0..100).map(|random| free_space.order(all.to_vec(), random)));
        assert!(orders.iter().all(|it| it.len() == 3));
        assert!(free_space.order(vec![all[1].clone()], 7).is_empty());
        assert_eq!(all.map(|one| orders.iter().filter(|it| it[0] == one).count()), [30, 0, 60, 10]);
    }
}
