//! Lets test suites lower the iterations of PBKDF2, which would otherwise dominate a daemon's start.
//!
//! Only a debug build reads the variable, so no environment can weaken an installed daemon. Files and
//! password verifiers store their own count, and open under any build.

use std::num::NonZeroU32;

/// Returns the iterations for a new file or cluster.
pub(crate) fn rounds(production: u32) -> u32 {
    let requested = std::env::var("CASEMATE_TEST_ROUNDS").ok();
    choose(production, cfg!(debug_assertions), requested.as_deref())
}

fn choose(production: u32, is_debug_build: bool, requested: Option<&str>) -> u32 {
    let requested = requested.filter(|_| is_debug_build).and_then(|text| text.parse().ok());
    requested.map_or(production, NonZeroU32::get)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_debug_build_takes_a_valid_count() {
        assert_eq!(choose(9, true, Some("2")), 2);
        assert_eq!(choose(9, false, Some("2")), 9);
        for requested in [None, Some(""), Some("0"), Some("few")] {
            assert_eq!(choose(9, true, requested), 9);
        }
    }
}
