//! Random histories with power losses and kills: every acknowledged write survives, and nothing unproposed appears.
//!
//! `CASEMATE_SEEDS` sets the number of histories (60), and `CASEMATE_SEED` selects one.
#![expect(clippy::unwrap_used, reason = "a test fails by a panic")]

use crate::histories::{Outcome, play};

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

#[test]
fn a_power_loss_at_any_byte_loses_nothing_that_was_acknowledged() {
    let seeds = match number("CASEMATE_SEED") {
        Some(seed) => seed..=seed,
        None => 1..=number("CASEMATE_SEEDS").unwrap_or(60),
    };
    let mut all = Outcome::default();
    let count = seeds.clone().count();
    for seed in seeds {
        let outcome = play(seed, 6);
        let intact = outcome.lost == 0 && outcome.refused.is_none();
        assert!(intact, "CASEMATE_SEED={seed}: {outcome:?}");
        all.acknowledged += outcome.acknowledged;
        all.power_losses += outcome.power_losses;
        all.kills += outcome.kills;
    }
    println!(
        "{count} histories: {} power losses, {} kills, {} acknowledged changes, all there",
        all.power_losses, all.kills, all.acknowledged
    );
}
