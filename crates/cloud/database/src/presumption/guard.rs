//! The statements that fail a transaction if a presumption is wrong.
//!
//! A guard must be a statement of its own, after the one that takes the locks. PostgreSQL gives a
//! statement its snapshot when the statement begins, so a guard inside the locks' statement would
//! miss the writes of the lock's previous holder.

use std::time::Duration;

use casemate_aws_wire::UnixMillis;

use crate::Range;
use crate::engine::{Dialect, Statement};
use crate::reads::Fetched;
use crate::slices::INDEX_ROWS;

/// Bounds the depth of a statement's expression, which SQLite limits.
const ROWS_PER_GUARD: usize = 100;
/// This is less than the time for which a caller waits for the database's answer.
const VALIDITY: Duration = Duration::from_secs(5);

/// Builds a query that fails unless `condition` holds. Plain SQL cannot raise an error, but both
/// engines refuse the absolute value of the least integer. See `Error::is_failed_guard`.
fn require(condition: &str) -> String {
    format!("SELECT abs(-9223372036854775807 - CASE WHEN {condition} THEN 0 ELSE 1 END)")
}

/// Requires that each of the `presumed` rows is unchanged, and each absent one is still absent.
pub(crate) fn row_guards(presumed: &Fetched) -> Vec<Statement<'static>> {
    // PostgreSQL rejects NUL in text, so no record has such an id.
    let rows = Vec::from_iter(presumed.rows().filter(|(_, id, _)| !id.contains('\0')));

    let mut guards = Vec::new();
    for rows in rows.chunks(ROWS_PER_GUARD) {
        let mut conditions = Vec::new();
        let mut values = Vec::new();
        for &(table, id, row) in rows {
            let [first, second, third] = [1, 2, 3].map(|it| values.len() + it);
            let select = format!("SELECT 1 FROM {table} WHERE id = ${first}");
            values.push(id.to_owned());

            if let Some(row) = row {
                let same = format!("scope = ${second} AND body = ${third}");
                conditions.push(format!("EXISTS ({select} AND {same})"));
                values.extend([row.scope.clone(), row.body.clone()]);
            } else {
                conditions.push(format!("NOT EXISTS ({select})"));
            }
        }

        let guard = Statement::uncached(require(&conditions.join(" AND ")));
        guards.push(values.into_iter().fold(guard, Statement::owned_text));
    }
    guards
}

/// Requires that the transaction has got its locks soon after `now`, by the database's clock.
///
/// The transaction holds no lock while it is on its way. If it were delayed, it could otherwise
/// commit after its call has timed out, and after later calls that have changed none of its rows.
pub(crate) fn time_guard(dialect: &Dialect, now: UnixMillis) -> Statement<'static> {
    Statement::new(require(&format!("{} < $1", dialect.now))).integer((now + VALIDITY).0)
}

/// Requires that `range` has fewer than `limit` rows. It also fails if the range is too large to
/// be counted in one statement.
pub(crate) fn count_guard(range: &Range, limit: usize) -> Statement<'static> {
    let (table, condition) = (range.table, range.condition());
    let limit = limit.min(INDEX_ROWS);
    let rows = format!("SELECT 1 FROM {table} WHERE {condition} LIMIT {limit}");
    condition.bind(require(&format!("(SELECT COUNT(*) FROM ({rows}) AS found) < {limit}")))
}
