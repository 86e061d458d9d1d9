//! When the daemon runs its self-tests, and what it may send meanwhile.
//!
//! They run before it reads a secret, and then periodically. All output waits while they run, and after a failure only
//! status leaves the daemon.

use std::io;
use std::time::Duration;

use casemate_crypto::self_test;
use casemate_protocol::Error;
use casemate_protocol::messages::{Answer, Reply};

const PERIOD: Duration = Duration::from_secs(3_600);

/// Runs the pre-operational tests. Must run before the sandbox closes, because it opens the program's file.
pub(crate) fn run_at_start() -> Result<(), casemate_crypto::Error> {
    #[cfg(feature = "testing")]
    self_test::allow_injected_failures();
    let integrity = self_test::run_at_start()?;
    tracing::info!("{integrity}");
    self_test::on_failure(|test| {
        tracing::error!(
            test,
            "a self-test failed: this HSM only reports its status until it restarts"
        );
    });
    Ok(())
}

/// Waits for running tests, and replaces any reply but status in the error state.
pub(crate) fn screen(reply: &mut Reply) {
    if self_test::await_outcome().is_some() && !reply.answer.as_ref().is_some_and(is_status) {
        *reply = Reply::error(Error::SelfTestFailed);
    }
}

const fn is_status(answer: &Answer) -> bool {
    matches!(
        answer,
        Answer::Error(_)
            | Answer::Status(_)
            | Answer::Members(_)
            | Answer::Settings(_)
            | Answer::Custody(_)
            | Answer::MtlsPolicy(_)
            | Answer::SelfTest(_)
            | Answer::LastSelfTest(_)
            | Answer::Health(_)
    )
}

/// Waits for running tests, and fails in the error state. Peers then take this member for unreachable.
pub(crate) fn permit_output() -> io::Result<()> {
    self_test::await_outcome().map_or(Ok(()), |_| Err(io::Error::other("a self-test failed here")))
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
