//! Divides the history's size among the accounts, so that a busy account cannot evict the events of
//! a quiet one.

/// Returns the largest cap for which the sum of the capped `sizes` fits in `budget`. Returns
/// `i64::MAX` if the sizes fit without a cap.
pub(super) fn share(mut sizes: Vec<i64>, mut budget: i64) -> i64 {
    sizes.sort_unstable();
    for (index, size) in sizes.iter().enumerate() {
        let even = budget / i64::try_from(sizes.len() - index).unwrap_or(i64::MAX);
        if *size > even {
            return even;
        }
        budget -= size;
    }
    i64::MAX
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::proptest;

    proptest! {
        #[test]
        fn the_share_is_the_largest_that_fits(sizes in vec(0..1000_i64, 0..20), budget in 0..9000_i64) {
            let share = super::share(sizes.clone(), budget);
            let kept = |share: i64| sizes.iter().map(|size| share.min(*size)).sum::<i64>();
            assert!(kept(share) <= budget);
            assert!(share == i64::MAX || kept(share + 1) > budget);
        }
    }
}
