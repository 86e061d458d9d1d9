//! Remedies for the operating system's errors.

/// By Linux's error number: `EACCES`, `EADDRINUSE` and `EADDRNOTAVAIL`.
const HINTS: [(i32, &str); 3] = [
    (
        13,
        "a system file or a port below 1024 needs `sudo`; if you used it, check the owner and mode of the file and its directories",
    ),
    (
        98,
        "`sudo ss -ltnp` shows which program has the port; stop that program, or choose another address",
    ),
    (99, "`ip address` lists the addresses that this machine can listen on"),
];

/// The remedy for a system error in `message`. It reads the text, because most errors have lost
/// their type by the time they are printed.
#[must_use]
pub fn system_hint(message: &str) -> Option<&'static str> {
    let found = HINTS.iter().find(|(number, _)| message.contains(&format!("(os error {number})")));
    found.filter(|_| cfg!(target_os = "linux")).map(|(_, hint)| *hint)
}

/// The error's message, followed by a line with its [`system_hint`] if it has one.
#[must_use]
pub fn with_system_hint(error: &dyn std::fmt::Display) -> String {
    let message = error.to_string();
    system_hint(&message).map(|hint| format!("{message}\nhint: {hint}")).unwrap_or(message)
}
