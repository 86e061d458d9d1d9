//! What the operator can do about a failed start. The daemon has its own hints, because
//! `casemate-usage` depends on clap.

use crate::configuration::ConfigurationError;

/// By Linux's error number: `EACCES`, `EADDRINUSE` and `EADDRNOTAVAIL`.
const SYSTEM: [(i32, &str); 3] = [
    (
        13,
        "start the service with `sudo systemctl start casemate-hsmd`; if you did, check the owner and mode of the file and its directories",
    ),
    (98, "`sudo ss -ltnp` shows which program has the port"),
    (99, "`ip address` lists the addresses that this machine can listen on"),
];

pub(crate) fn of_message(message: &str) -> Option<&'static str> {
    if message.contains("the self-test of integrity failed") {
        return Some(
            "the program's file has changed since it was packaged, or /proc is not mounted: install the package again",
        );
    }
    let found = SYSTEM.iter().find(|(number, _)| message.contains(&format!("(os error {number})")));
    found.map(|(_, hint)| *hint)
}

pub(crate) fn of_configuration(error: &ConfigurationError) -> Option<&'static str> {
    if let ConfigurationError::Unreadable { cause, .. } = error
        && cause.kind() == std::io::ErrorKind::NotFound
    {
        return Some(
            "`sudo casemate setup hsm` writes the configuration, and `casemate dev up` starts a local cluster without one",
        );
    }
    of_message(&error.to_string())
}
