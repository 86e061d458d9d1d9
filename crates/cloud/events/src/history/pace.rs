//! Decides when the collected events are stored. Storing costs a row for each active account, even
//! if the account has few events, so a front end with many active accounts collects for longer.

const ROWS_PER_SECOND: usize = 200;
const SECONDS_MAX: usize = 5;

/// Whether to store the collected events now. They come from `accounts` accounts over `seconds`
/// seconds, and occupy `bytes` of a buffer that can hold `room` bytes.
pub(super) const fn is_due(seconds: usize, accounts: usize, bytes: usize, room: usize) -> bool {
    // Store before another second at this rate would fill half of the buffer. The other half is for
    // the events that arrive while the database is writing.
    let would_outgrow = bytes * (seconds + 1) > room / 2 * seconds;
    accounts <= ROWS_PER_SECOND * seconds || seconds >= SECONDS_MAX || would_outgrow
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_many_accounts_with_few_events_wait() {
        let seconds = |accounts, bytes_per_second: usize| {
            (1..9).find(|&it| super::is_due(it, accounts, bytes_per_second * it, 64)).unwrap()
        };
        assert_eq!([0, 200, 201, 1000, 50_000].map(|it| seconds(it, 1)), [1, 1, 2, 5, 5]);
        assert_eq!([6, 10, 16, 17].map(|it| seconds(1000, it)), [5, 3, 2, 1]);
    }
}
