//! Prints the tables of the commands that list things.

use std::io::Write as _;

/// Prints the header of a listing that scripts read. It goes to standard error, so that a terminal
/// shows it but a pipe gets only the rows.
pub(super) fn print_header(header: &str) {
    writeln!(std::io::stderr(), "{header}").unwrap_or_default();
}

/// Prints the header and the rows, with each column as wide as its longest cell.
pub(super) fn print_aligned<const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) {
    let rows = Vec::from_iter([header.map(String::from)].into_iter().chain(rows));
    let width = |column: usize| rows.iter().map(|it| it[column].len()).max().unwrap_or_default();
    let widths: [_; N] = std::array::from_fn(width);
    for row in &rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
        println!("{}", Vec::from_iter(cells).join("  ").trim_end());
    }
}
