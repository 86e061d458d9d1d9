//! Repeats a slow request while the first attempt still runs.
//!
//! Amazon S3's performance guidelines advise a retry of a small request after two seconds, and
//! another after four more, because a new connection is likely to take another path.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

pub(super) const SMALL_BYTES_MAX: u64 = 512 << 10;
const SMALL_DELAYS: [Duration; 3] =
    [Duration::from_secs(2), Duration::from_secs(4), Duration::from_secs(8)];
/// A large request is repeated only once, because more attempts would just compete for a slow link.
const LARGE_DELAYS: [Duration; 1] = [Duration::from_secs(10)];

/// How long to wait before each further attempt at a request that transfers `bytes`.
pub(super) const fn delays(bytes: u64) -> &'static [Duration] {
    if bytes <= SMALL_BYTES_MAX { &SMALL_DELAYS } else { &LARGE_DELAYS }
}

/// Runs `attempt`, and starts another one whenever the next of `delays` passes without a result.
///
/// Returns the first success. An error is returned only if no other attempt is running, or if no
/// further attempt may be started.
pub(super) async fn hedge<T, E, F: Future<Output = Result<T, E>>>(
    delays: &[Duration],
    attempt: impl Fn() -> F,
) -> Result<T, E> {
    let mut running = FuturesUnordered::new();
    for delay in delays {
        running.push(attempt());
        match tokio::time::timeout(*delay, running.next()).await {
            Ok(Some(result)) if result.is_ok() || running.is_empty() => return result,
            _ => {}
        }
    }
    running.push(attempt());
    running.select_next_some().await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Hedges attempts that give these answers in turn, where `None` is an attempt that hangs.
    /// Returns the result and the number of attempts.
    fn run(answers: &[Option<Result<u8, u8>>]) -> (Result<u8, u8>, usize) {
        let count = Cell::new(0);
        let attempt = || {
            let answer = answers[count.replace(count.get() + 1)];
            async move { if let Some(it) = answer { it } else { std::future::pending().await } }
        };
        let runtime = tokio::runtime::Runtime::new().unwrap();
        (runtime.block_on(hedge(&[Duration::from_millis(1); 2], attempt)), count.get())
    }

    #[test]
    fn only_a_slow_request_is_repeated_and_not_for_ever() {
        assert_eq!(run(&[Some(Ok(1))]), (Ok(1), 1));
        assert_eq!(run(&[Some(Err(1))]), (Err(1), 1));
        assert_eq!(run(&[None, Some(Ok(2))]), (Ok(2), 2));
        assert_eq!(run(&[None, Some(Err(2)), Some(Ok(3))]), (Ok(3), 3));
        assert_eq!(run(&[None, None, Some(Err(3))]), (Err(3), 3));
    }
}
