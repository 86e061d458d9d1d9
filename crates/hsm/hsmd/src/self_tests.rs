//! When the daemon runs its self-tests: before it reads a secret, and then periodically beside its other work.

use std::io;
use std::time::Duration;

use casemate_crypto::self_test;

const PERIOD: Duration = Duration::from_secs(3_600);

/// Runs the pre-operational tests. Must run before the sandbox closes, because it opens the program's file.
pub(crate) fn run_at_start() -> Result<(), casemate_crypto::Error> {
    #[cfg(feature = "testing")]
    self_test::allow_injected_failures();
    let integrity = self_test::run_at_start()?;
    tracing::info!("{integrity}");
    self_test::on_failure(|test| {
        tracing::error!(test, "a self-test failed: this HSM serves no client until it restarts");
    });
    Ok(())
}

/// Repeats the tests on a thread of their own. Each result is recorded where the status and the requests see it.
pub(crate) fn repeat() -> io::Result<()> {
    let injected =
        std::env::var("CASEMATE_SELF_TEST_PERIOD_MS").ok().filter(|_| cfg!(feature = "testing"));
    let period = injected.and_then(|ms| ms.parse().ok()).map_or(PERIOD, Duration::from_millis);
    let repeat = move || {
        while self_test::failure().is_none() {
            std::thread::sleep(period);
            let passed = self_test::run_on_demand().all(|(_, passed)| passed);
            tracing::debug!(passed, "ran the periodic self-tests");
        }
    };
    std::thread::Builder::new().name("casemate-tests".to_owned()).spawn(repeat).map(drop)
}
