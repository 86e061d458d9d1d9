//! The relay, which gives each HSM an address in its customer's subnet.
//!
//! A *link* is a network device of the relay's machine that is connected to a customer's subnet.
//! For each HSM, the relay creates an *interface* on that link: a macvlan device with the HSM's
//! address, in a separate network namespace. The relay accepts TCP connections there and copies
//! their bytes to the HSM's host. It routes no packets, and TLS runs from the client to the HSM.
//!
//! A front end (a `casemate-cloud` server) sends the relay a *table* of all links and interfaces.
//!
//! ```text
//! client ── link ── [ macvlan, in a namespace of its own │ relay ] ── PROXY header, TLS ──▶ HSM
//!                                                            ▲ 2226: the table, from a front end
//! ```
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

mod control;
mod forwarding;
mod interfaces;
mod links;
mod server;
mod table;

pub use control::{CONTROL_PORT, Controller, Identity};
pub use server::{RelayConfig, start};
pub use table::{Attachment, Faults, Link, LinkName, Route, Table};
