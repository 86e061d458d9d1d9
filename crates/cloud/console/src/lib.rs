//! The web console of the cloud. It renders pages on the server, and reads and changes resources
//! only by calling the services as the signed-in principal.
//!
//! ```text
//! server               routes a request to an asset, the sign-in or a page
//! sign_in              signing in with credentials or a link
//! single_sign_on       signing in through an OpenID Connect issuer
//! pages                one module per page, with its actions; the markup is in templates/
//! action, context      an API call that a form asks for; the principal and input of a request
//! notices, complaint   what a page says after a success, and after a rejection
//! request, response    the cookie and the CSRF check; headers and error statuses
//! csv                  tables to download, in which every cell stays text
//! sessions             sign-ins, shared by all front ends through the database
//! ```
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "every failure is an `Error` shown on a page")]

mod action;
mod assets;
mod complaint;
mod context;
mod csv;
mod fields;
mod format;
mod notices;
mod pages;
mod request;
mod response;
mod server;
mod services;
mod sessions;
mod shared;
mod sign_in;
mod single_sign_on;

pub use csv::cell as csv_cell;
pub use server::Console;
pub use services::{KeyType, Services};
pub use sessions::{SCHEMA, Sessions, merge_rules};
