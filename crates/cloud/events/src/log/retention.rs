//! Decides which compressed files to delete.

/// A compressed file in the event directory.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    /// The file's name, which begins with the day of its first event.
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) shipped: bool,
}

pub(super) struct Limits {
    /// Files from before this `YYYY-MM-DD` have expired.
    pub(super) first_day: String,
    /// How many bytes must be deleted to meet the size limit and to leave enough free space.
    pub(super) excess_bytes: u64,
    pub(super) prune_unshipped: bool,
}

/// Selects all expired files, and then further files until `excess_bytes` are freed. Shipped files
/// are chosen before unshipped files, and older files before newer ones.
pub(super) fn select<'a>(files: &'a [Stored], limits: &Limits) -> Vec<&'a Stored> {
    let allowed = files.iter().filter(|file| file.shipped || limits.prune_unshipped);
    let mut selected: Vec<_> = allowed.collect();

    let expired = |file: &Stored| file.name < limits.first_day;
    selected.sort_by_key(|file| (!expired(file), !file.shipped, &file.name));

    let mut excess = limits.excess_bytes;
    selected.retain(|file| {
        let needed = excess > 0 || expired(file);
        excess = excess.saturating_sub(file.bytes);
        needed
    });
    selected
}

#[cfg(test)]
mod tests {
    use super::{Limits, Stored, select};

    fn deleted(first_day: &str, excess_bytes: u64, prune_unshipped: bool) -> Vec<String> {
        let files = [("01", false), ("02", true), ("03", false), ("04", true)]
            .map(|(day, shipped)| Stored { name: format!("2030-01-{day}T"), bytes: 10, shipped });
        let limits = Limits { first_day: first_day.into(), excess_bytes, prune_unshipped };
        select(&files, &limits).iter().map(|file| file.name[8..10].to_owned()).collect()
    }

    #[test]
    fn the_only_copy_of_an_event_is_kept_by_default() {
        assert_eq!(deleted("2031-01-01", u64::MAX, false), ["02", "04"]);
    }

    #[test]
    fn no_more_goes_than_the_limits_demand() {
        assert!(deleted("2030-01-01", 0, true).is_empty());
        assert_eq!(deleted("2030-01-02", 10, true), ["01"]);
        assert_eq!(deleted("2030-01-01", 10, true), ["02"]);
        assert_eq!(deleted("2030-01-01", 21, true), ["02", "04", "01"]);
    }
}
