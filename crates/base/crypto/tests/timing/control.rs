//! Sizes a timing measurement by a control, which is an operation with a deliberate leak. A sample
//! in which the control's leak does not show proves nothing on this machine.

use std::fmt::Debug;

use super::welch::Verdict;

const DOUBLINGS_MAX: u32 = 8;

/// Doubles the sample, starting at `first`, until `measure_control` finds the leak.
pub(super) fn sample_that_finds(
    class: impl Debug,
    first: usize,
    measure_control: impl Fn(usize) -> Verdict,
) -> usize {
    let found = (0..=DOUBLINGS_MAX).map(|doublings| first << doublings).find(|&measurements| {
        let verdict = measure_control(measurements);
        println!("control, {class:?}, {measurements} measurements: {verdict:?}");
        matches!(verdict, Verdict::Leak(_))
    });

    assert!(found.is_some(), "{class:?}: the control's leak was not found");
    found.unwrap()
}

/// Reports the verdict on Casemate's own code, and fails if it is a leak.
pub(super) fn expect_no_leak(class: impl Debug, measurements: usize, verdict: Verdict) {
    println!("ours, {class:?}, {measurements} measurements: {verdict:?}");
    assert!(matches!(verdict, Verdict::None(_)), "{class:?}: {verdict:?}");
}
