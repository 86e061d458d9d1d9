//! Remedies for errors about the files and addresses that a configuration or an option names.

/// By Linux's error number: `ENOENT`, `EACCES`, `EEXIST`, `ENOTDIR`, `EISDIR`, `EROFS`,
/// `EADDRINUSE` and `EADDRNOTAVAIL`.
const SYSTEM: [(i32, &str); 8] = [
    (2, "correct the path, or create what it names; if it is relative, try the absolute path"),
    (
        13,
        "a system file or a port below 1024 needs `sudo`; if you used it, check the owner and mode of the file and its directories",
    ),
    (17, EXISTS),
    (20, "the path has a file where a directory is needed: choose another path, or move that file"),
    (21, "the path names a directory: add the file's name"),
    (
        30,
        "choose a path on a writable file system; the systemd services cannot write to /etc or /usr",
    ),
    (
        98,
        "`sudo ss -ltnp` shows which program has the port; stop that program, or choose another address",
    ),
    (99, "`ip address` lists the addresses that this machine can listen on"),
];

/// By a part of the message of `casemate-keyfile`, the standard library or rustls.
const PHRASES: [(&str, &str); 5] = [
    (
        "expected a private key, but found a certificate",
        "name the key's file as the key; the key and the certificate may be swapped",
    ),
    (
        "expected a certificate, but found a private key",
        "name the certificate's file here; the key and the certificate may be swapped",
    ),
    ("no certificate matches the private key", MISMATCH),
    ("KeyMismatch", MISMATCH),
    ("entity already exists", EXISTS),
];

const EXISTS: &str =
    "a file is in the way, and is not replaced: choose another path, or move that file";
const MISMATCH: &str =
    "name the key for which the certificate was issued; after a renewal, replace both together";

/// The remedy for the error in `message`. It reads the text, because most errors have lost their
/// type by the time they are printed.
#[must_use]
pub fn hint(message: &str) -> Option<&'static str> {
    let has =
        |number| cfg!(target_os = "linux") && message.contains(&format!("(os error {number})"));
    let system = SYSTEM.iter().find(|(number, _)| has(number)).map(|(_, hint)| *hint);
    system.or_else(|| PHRASES.iter().find(|(it, _)| message.contains(it)).map(|(_, hint)| *hint))
}

/// The error's message, followed by a line with its [`hint`] if it has one.
#[must_use]
pub fn with_hint(error: &dyn std::fmt::Display) -> String {
    let message = error.to_string();
    hint(&message).map(|hint| format!("{message}\nhint: {hint}")).unwrap_or(message)
}
