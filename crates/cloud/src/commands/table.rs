//! The header of a listing whose lines scripts read.

use std::io::Write as _;

/// It goes to standard error, so that a terminal shows it and a pipe gets only the rows.
pub(super) fn print_header(header: &str) {
    writeln!(std::io::stderr(), "{header}").unwrap_or_default();
}
