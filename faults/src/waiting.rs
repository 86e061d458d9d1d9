//! Retries an operation until it succeeds or times out.

use std::time::{Duration, Instant};

use crate::error::Error;

/// Far longer than any recovery takes on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// A longer wait is printed, with the last error.
const LONG: Duration = Duration::from_secs(5);

/// Retries until success, or returns [`Error::Late`] with the last error.
pub(crate) fn until<T>(
    what: &str,
    mut attempt: impl FnMut() -> Result<T, Error>,
) -> Result<T, Error> {
    let start = Instant::now();
    let mut last = "one attempt".to_owned();
    loop {
        match attempt() {
            Ok(done) => {
                if start.elapsed() > LONG {
                    println!("          {what} took {:.1?}; before: {last}", start.elapsed());
                }
                return Ok(done);
            }
            Err(error) => last = error.to_string(),
        }
        if start.elapsed() > TIMEOUT {
            return Err(Error::Late { what: what.to_owned(), seconds: TIMEOUT.as_secs(), last });
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}
