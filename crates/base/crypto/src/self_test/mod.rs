//! The self-tests of FIPS 140-3 (ISO/IEC 19790 §7.10), and the error state that a failure causes.
//!
//! The module's boundary is the process, so the results belong to the process. Only a restart clears a failure.

mod algorithms;
mod gmac;
mod integrity;
mod public_key;
mod symmetric;
mod vector;

use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::SystemTime;

pub use algorithms::{TESTS, Test};
pub use integrity::Integrity;

use crate::Error;

/// The name of the integrity test.
const INTEGRITY: &str = "integrity";

static FAILURE: OnceLock<&str> = OnceLock::new();
static REPORTER: OnceLock<fn(&str)> = OnceLock::new();
static INJECTS_FAILURES: AtomicBool = AtomicBool::new(cfg!(feature = "testing"));
static LAST_RUN: Mutex<Option<SystemTime>> = Mutex::new(None);
/// Held while the tests are repeated. [`REPEATING`] spares [`await_outcome`] the lock at other times.
static REPETITION: Mutex<()> = Mutex::new(());
static REPEATING: AtomicBool = AtomicBool::new(false);
/// The running program's file, if it is stamped. It stays open, because a sandbox or an upgrade takes its path away.
static PROGRAM: OnceLock<Mutex<File>> = OnceLock::new();

/// Runs the known-answer tests, unless they have run in this process.
///
/// # Errors
/// [`Error::SelfTest`] names the test that failed.
pub fn run() -> Result<(), Error> {
    if last_run().is_none() {
        for test in TESTS {
            record(test.name, test.passes() && !is_injected("CASEMATE_FAIL_SELF_TEST", test.name));
        }
        note_run();
    }
    failure().map_or(Ok(()), |name| Err(Error::SelfTest(name)))
}

/// Runs a server's pre-operational tests: the known answers, then the integrity of its program if that was ever stamped.
///
/// # Errors
/// [`Error::Integrity`], or [`Error::SelfTest`] with the known answer that failed.
pub fn run_at_start() -> Result<Integrity, Error> {
    run()?;
    if integrity::needs_stamp() {
        let program = integrity::program().map(|file| PROGRAM.get_or_init(|| Mutex::new(file)));
        if !record(INTEGRITY, program.is_ok_and(is_intact)) {
            return Err(Error::Integrity);
        }
    }
    Ok(integrity())
}

/// Runs every self-test again, and returns each name and whether it passed.
pub fn run_on_demand() -> impl Iterator<Item = (&'static str, bool)> {
    // Brings the file into the page cache, so that the output does not wait for a disk.
    if let Some(program) = PROGRAM.get() {
        is_intact(program);
    }
    let _repetition = REPETITION.lock().unwrap_or_else(PoisonError::into_inner);
    REPEATING.store(true, Ordering::SeqCst);
    delay_if_injected();
    let answers = TESTS.iter().map(|test| (test.name, test.passes()));
    let all = answers.chain(PROGRAM.get().map(|program| (INTEGRITY, is_intact(program))));
    let mut results = Vec::new();
    for (name, passed) in all {
        let passed = passed && !is_injected("CASEMATE_FAIL_SELF_TEST_ON_DEMAND", name);
        results.push((name, record(name, passed)));
    }
    note_run();
    REPEATING.store(false, Ordering::SeqCst);
    results.into_iter()
}

/// Waits while [`run_on_demand`] runs, and then returns [`failure`]. A server calls this before each output.
#[must_use]
pub fn await_outcome() -> Option<&'static str> {
    if REPEATING.load(Ordering::SeqCst) {
        drop(REPETITION.lock());
    }
    failure()
}

/// Returns the first test that failed in this process, which is then in its error state.
#[must_use]
pub fn failure() -> Option<&'static str> {
    FAILURE.get().copied()
}

/// Has `report` called with the test's name when the process enters its error state. Only the first call has an effect.
pub fn on_failure(report: fn(&str)) {
    REPORTER.get_or_init(|| report);
}

/// Lets environment variables name a self-test that then fails. It cannot make a test pass.
///
/// The testing daemon calls this instead of enabling the feature `testing`, which recompiles every dependent crate.
#[doc(hidden)]
pub fn allow_injected_failures() {
    INJECTS_FAILURES.store(true, Ordering::Relaxed);
}

/// Returns when the tests last ended.
#[must_use]
pub fn last_run() -> Option<SystemTime> {
    *LAST_RUN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns whether the tests include the program's integrity.
#[must_use]
pub fn integrity() -> Integrity {
    if PROGRAM.get().is_some() { Integrity::Checked } else { Integrity::Unchecked }
}

/// Records the pairwise test of a key that this process generated. An imported key must never come here: anyone could
/// stop the HSM with a bad one.
pub(crate) fn pairwise(name: &'static str, passed: bool) -> Result<(), Error> {
    let passed = record(name, passed && !is_injected("CASEMATE_FAIL_SELF_TEST", name));
    if passed { Ok(()) } else { Err(Error::Pairwise) }
}

fn record(name: &'static str, passed: bool) -> bool {
    if !passed
        && FAILURE.set(name).is_ok()
        && let Some(report) = REPORTER.get()
    {
        report(name);
    }
    passed
}

fn note_run() {
    *LAST_RUN.lock().unwrap_or_else(PoisonError::into_inner) = Some(SystemTime::now());
}

fn is_intact(program: &Mutex<File>) -> bool {
    let file = program.lock().unwrap_or_else(PoisonError::into_inner);
    integrity::matches_stamp(&file).unwrap_or(false)
}

/// Whether a test of the testing build wants this self-test to fail.
fn is_injected(variable: &str, name: &str) -> bool {
    INJECTS_FAILURES.load(Ordering::Relaxed)
        && std::env::var(variable).is_ok_and(|failing| failing == name)
}

/// Lets a test of the testing build send a request while the self-tests run.
#[expect(clippy::print_stderr, reason = "the test waits for this line")]
fn delay_if_injected() {
    if is_injected("CASEMATE_DELAY_SELF_TEST_ON_DEMAND", "1") {
        eprintln!("the self-tests are delayed");
        std::thread::sleep(std::time::Duration::from_millis(500));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_self_test_passes() {
        assert_eq!(super::run(), Ok(()));
        assert!(super::run_on_demand().all(|(_, passed)| passed));
    }
}
