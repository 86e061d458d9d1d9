//! Every error, with its number, its retry class and its text.

use std::fmt::Write as _;

use casemate_protocol::{Error, Retry};

/// A placeholder for an error's argument, which occurs in no message by itself.
const ARGUMENT: u64 = 0x8765_4321_0fed;

fn page() -> String {
    let mut page = String::from(
        "# Errors\n\n\
         Every error that an HSM returns, with its wire code (never reused), retry class and message.\n\
         `AfterMs`: retry on the same HSM after the stated delay. `Elsewhere`: retry on another HSM, or on this one once it is healthy.\n\
         The client library retries automatically until the call times out.\n\n\
         | code | error | retry | text |\n| --- | --- | --- | --- |\n",
    );
    for error in Error::every() {
        let error = Error::from_wire(error.code().0, ARGUMENT, error.to_wire().2);
        let name = format!("{error:?}");
        let name = name.split('(').next().unwrap();
        let retry = match error.retry() {
            Retry::Never => "Never",
            Retry::SameId => "SameId",
            Retry::AfterLogIn => "AfterLogIn",
            Retry::Elsewhere => "Elsewhere",
            Retry::AfterMs(_) => "AfterMs",
        };
        let text = error.to_string().replace(&ARGUMENT.to_string(), "…");
        let text = text.replace(&format!("{ARGUMENT:#x}"), "…");
        writeln!(page, "| {} | `{name}` | {retry} | {text} |", error.code().0).unwrap();
    }
    page
}

#[test]
fn errors_page_is_current() {
    crate::reference::check("errors.md", &page());
}
