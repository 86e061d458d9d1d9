//! From a PostgreSQL URL to a connection to its primary.

mod client;
mod demands;
mod libpq;
mod login;
mod parameters;
mod password_file;
mod servers;
mod service_file;
mod tls;
pub(super) mod url;
mod verifier;

pub(super) use self::client::Client;
pub(super) use self::login::UrlSource;
pub(super) use self::servers::Servers;
