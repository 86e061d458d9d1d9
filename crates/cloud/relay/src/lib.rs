//! Serves HSMs' network interfaces in customers' subnets, by copying bytes. It routes no packet.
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
