//! Where a store is, and how a mark names it.

use std::fmt;

/// A store's place, as the `[backup]` table gives it.
#[derive(Clone, Copy, Debug)]
pub struct Address<'a> {
    /// Without a final slash.
    pub url: &'a str,
    /// The server of a bucket, unless that is Amazon's.
    pub endpoint: Option<&'a str>,
}

impl<'a> Address<'a> {
    /// Its server, in words. It is empty for a directory.
    #[must_use]
    pub fn server(self) -> &'a str {
        match self.endpoint {
            _ if self.url.starts_with("file:") => "",
            Some(endpoint) => endpoint.trim_end_matches('/'),
            None => "Amazon S3",
        }
    }
}

/// The store that a mark names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Successor {
    /// Without a final slash.
    pub url: String,
    /// `None` for a directory, and for a bucket that the database has not used yet.
    pub server: Option<String>,
}

impl Successor {
    /// A store of which only the URL is known.
    #[must_use]
    pub fn at(url: &str) -> Self {
        Self { url: url.into(), server: None }
    }

    /// Whether the store at `address` can be the one that is meant.
    #[must_use]
    pub fn may_be(&self, address: Address<'_>) -> bool {
        self.url == address.url && self.server.as_ref().is_none_or(|it| it == address.server())
    }

    /// What both say together, unless they name different stores.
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
