//! The address of a backup store, and the form in which a move mark names the next store.

use std::fmt;

/// The location of a backup store, as the `[backup]` table of `cloud.toml` gives it.
#[derive(Clone, Copy, Debug)]
pub struct Address<'a> {
    /// The store's URL, without a final slash.
    pub url: &'a str,
    /// The endpoint of the bucket's S3 server. `None` for Amazon S3 and for a directory.
    pub endpoint: Option<&'a str>,
}

impl<'a> Address<'a> {
    /// The name of the store's server, for comparisons and messages. It is empty for a directory.
    #[must_use]
    pub fn server(self) -> &'a str {
        match self.endpoint {
            _ if self.url.starts_with("file:") => "",
            Some(endpoint) => endpoint.trim_end_matches('/'),
            None => "Amazon S3",
        }
    }
}

/// The store to which the backup has moved, as the move mark in the former store names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Successor {
    /// The store's URL, without a final slash.
    pub url: String,
    /// The store's server. `None` for a directory, and for a bucket that no front end has used yet.
    pub server: Option<String>,
}

impl Successor {
    /// Creates a successor from a URL alone, with an unknown server.
    #[must_use]
    pub fn at(url: &str) -> Self {
        Self { url: url.into(), server: None }
    }

    /// Whether the store at `address` can be this successor. An unknown server matches any server.
    #[must_use]
    pub fn may_be(&self, address: Address<'_>) -> bool {
        self.url == address.url && self.server.as_ref().is_none_or(|it| it == address.server())
    }

    /// Combines two descriptions of one store, of which only one may know the server. Returns
    /// `None` if they name different stores.
    #[must_use]
    pub fn join(&self, other: &Self) -> Option<Self> {
        let has_two_servers =
            self.server.is_some() && other.server.is_some() && self.server != other.server;
        let server = self.server.clone().or_else(|| other.server.clone());
        (self.url == other.url && !has_two_servers).then(|| Self { server, ..self.clone() })
    }
}

impl From<Address<'_>> for Successor {
    fn from(address: Address<'_>) -> Self {
        let server = Some(address.server()).filter(|it| !it.is_empty());
        Self { url: address.url.into(), server: server.map(String::from) }
    }
}

impl fmt::Display for Successor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.server {
            Some(server) => write!(formatter, "{} at {server}", self.url),
            None => formatter.write_str(&self.url),
        }
    }
}
