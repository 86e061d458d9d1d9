//! The `[backup]` table of `cloud.toml`.

use std::path::{Path, PathBuf};

use casemate_aws_wire::Region;
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use crate::{Error, Result};

/// Where backups go, and how long they stay.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoreConfig {
    /// `s3://BUCKET/PREFIX` or `file:///DIRECTORY`.
    pub url: String,
    /// The URL of an S3 server other than Amazon's.
    pub endpoint: Option<String>,
    /// Permits an `endpoint` without TLS.
    #[serde(default)]
    pub allow_http: bool,
    /// The bucket's region; by default `us-east-1`.
    pub region: Option<Region>,
    /// Further CAs for the endpoint's certificate.
    pub ca_file: Option<PathBuf>,
    /// One access key in the format of `~/.aws/credentials`.
    pub credentials_file: Option<PathBuf>,
    /// Takes credentials from a web identity token, or the container's or instance's metadata.
    #[serde(default)]
    pub instance_credentials: bool,
    /// How far back a restore can go. Zero keeps everything.
    #[serde(default = "default_retention_days")]
    pub retention_days: u16,
}

const fn default_retention_days() -> u16 {
    30
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Location {
    Bucket { name: String, prefix: String },
    Directory(PathBuf),
}

impl StoreConfig {
    /// Creates the default settings for the store at `url`.
    #[must_use]
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            endpoint: None,
            allow_http: false,
            region: None,
            ca_file: None,
            credentials_file: None,
            instance_credentials: false,
            retention_days: default_retention_days(),
        }
    }

    /// Resolves relative paths in the settings against the directory `base`.
    pub fn resolve_paths(&mut self, base: &Path) {
        for path in [&mut self.ca_file, &mut self.credentials_file].into_iter().flatten() {
            *path = base.join(&*path);
        }
    }

    /// Rejects malformed and contradictory settings. It reads no file.
    pub fn check(&self) -> Result<()> {
        self.location()?;

        let scheme = self.endpoint.as_ref().map(|url| url.split_once("://").unwrap_or_default().0);
        let fault = match scheme {
            Some("http") if !self.allow_http => {
                "`backup.endpoint` has no TLS: use https://, or set `backup.allow_http`"
            }
            Some(scheme) if !matches!(scheme, "http" | "https") => {
                "`backup.endpoint` must begin with https://"
            }
            _ if self.endpoint.as_deref().is_some_and(|url| !is_plain_url(url)) => {
                "`backup.endpoint` must be a URL without credentials, spaces or a query"
            }
            _ if self.region.as_deref().is_some_and(|region| !is_label(region)) => {
                "`backup.region` consists of letters, digits and hyphens"
            }
            _ if self.instance_credentials && self.credentials_file.is_some() => {
                "`backup.credentials_file` and `backup.instance_credentials` exclude each other"
            }
            _ => return Ok(()),
        };
        Err(Error::other(fault))
    }

    /// The URL without final slashes. Stores are compared by this form.
    pub(crate) fn plain_url(&self) -> &str {
        self.url.trim_end_matches('/')
    }

    /// The directory of a `file:` URL.
    #[must_use]
    pub fn directory(&self) -> Option<PathBuf> {
        if let Ok(Location::Directory(path)) = self.location() { Some(path) } else { None }
    }

    pub(super) fn location(&self) -> Result<Location> {
        let location = match self.url.split_once("://") {
            Some(("s3", rest)) => {
                let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let prefix = prefix.trim_end_matches('/').into();
                is_label(name).then(|| Location::Bucket { name: name.into(), prefix })
            }
            Some(("file", path)) if path.starts_with('/') => {
                let path = percent_decode_str(path).decode_utf8().ok();
                path.map(|path| Location::Directory(path.as_ref().into()))
            }
            _ => None,
        };
        // The URL is not quoted, because a malformed one may contain a password.
        location
            .ok_or_else(|| Error::other("a backup URL is s3://BUCKET/PREFIX or file:///DIRECTORY"))
    }
}

fn is_label(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
}

fn is_plain_url(url: &str) -> bool {
    !url.ends_with("://") && url.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:/[]".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_bucket_or_an_absolute_directory() {
        let location = |url: &str| StoreConfig::new(url).location().ok();
        let bucket = |prefix: &str| Location::Bucket { name: "b".into(), prefix: prefix.into() };
        assert_eq!(location("s3://b"), Some(bucket("")));
        assert_eq!(location("s3://b/x/y/"), Some(bucket("x/y")));
        assert_eq!(location("file:///a%20b c"), Some(Location::Directory("/a b c".into())));
        for url in ["", "/a", "file://a", "s3://", "s3:///x", "s3://key:secret@b/x", "https://b"] {
            assert_eq!(location(url), None, "{url}");
        }
    }

    #[test]
    fn an_endpoint_without_tls_needs_consent() {
        let check = |endpoint: &str, allow_http| {
            let endpoint = Some(endpoint.into());
            StoreConfig { endpoint, allow_http, ..StoreConfig::new("s3://b") }.check().is_ok()
        };
        assert!(check("https://s3.example", false) && check("http://127.0.0.1:8333", true));
        for endpoint in ["http://s3.example", "s3.example", "https://", "https://a:b@s3.example"] {
            assert!(!check(endpoint, false), "{endpoint}");
        }
    }
}
