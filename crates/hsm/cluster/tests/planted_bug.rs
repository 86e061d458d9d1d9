//! The control for `power_loss.rs`: the same check must catch an injected bug that acknowledges before the fsync.
//!
//! An environment variable enables the bug, so the stage `injected-bugs` runs this test alone.

use crate::histories;

#[test]
fn acknowledging_before_the_fsync_is_found() {
    assert!(
        casemate_cluster::testing::acknowledges_early(),
        "run with CASEMATE_ACKNOWLEDGE_EARLY=1"
    );
    // A store that fails to reopen counts as a loss.
    let (mut lost, mut acknowledged) = (0, 0);
    for seed in 1..=20 {
        let outcome = histories::play(seed, 3);
        assert!(
            outcome.power_losses + outcome.kills == 3 || outcome.refused.is_some(),
            "{outcome:?}"
        );
        lost += outcome.lost + usize::from(outcome.refused.is_some());
        acknowledged += outcome.acknowledged;
    }
    assert!(lost > 0, "the injected bug was not found in {acknowledged} acknowledged changes");
}
