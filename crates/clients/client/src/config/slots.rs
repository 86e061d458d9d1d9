//! The ids of the clusters' PKCS#11 slots, which OpenSSL's provider also matches in a URI.

use super::ConfigFile;

impl ConfigFile {
    /// Returns the slot id of the main file and of each further one, from the ids that they state. Pass `None` for a
    /// file that could not be loaded: it leaves a gap, so that the other slots keep their ids.
    #[must_use]
    pub fn slot_ids(stated: &[Option<u64>]) -> Vec<u64> {
        assign_ids(stated)
    }
}

/// Gives each file its configured id, or else the next id after its predecessor's that is not claimed.
fn assign_ids(configured: &[Option<u64>]) -> Vec<u64> {
    let mut ids: Vec<u64> = Vec::new();
    for own in configured {
        let next = ids.last().map_or(0, |last| last.saturating_add(1));
        let is_free = |id: &u64| !configured.contains(&Some(*id)) && !ids.contains(id);
        let id = own.or_else(|| (next..=u64::MAX).find(is_free));
        ids.push(id.unwrap_or(next));
    }
    ids
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_count_up_from_the_previous_one_and_skip_those_in_use() {
        assert_eq!(assign_ids(&[None, None, None]), [0, 1, 2]);
        assert_eq!(assign_ids(&[Some(1), None, None]), [1, 2, 3]);
        assert_eq!(assign_ids(&[None, None, Some(1)]), [0, 2, 1]);
        assert_eq!(assign_ids(&[None, None, Some(0), None]), [1, 2, 0, 3]);
    }
}
