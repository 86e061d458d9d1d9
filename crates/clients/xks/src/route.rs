//! The paths of the four calls.

use http::Uri;

use crate::{Result, error, limits};

const ROOT: &str = "/kms/xks/v1";
/// Of `XksProxyUriPath`, which is the prefix and the root.
const URI_PATH_CHARACTERS_MAX: usize = 128;

/// A call of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// `/health`.
    GetHealthStatus,
    /// `/keys/ID/metadata`.
    GetKeyMetadata,
    /// `/keys/ID/encrypt`.
    Encrypt,
    /// `/keys/ID/decrypt`.
    Decrypt,
}

impl Operation {
    /// The name in AWS's specification.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::GetHealthStatus => "GetHealthStatus",
            Self::GetKeyMetadata => "GetKeyMetadata",
            Self::Encrypt => "Encrypt",
            Self::Decrypt => "Decrypt",
        }
    }

    /// The path of this call. `uri_path` ends in `/kms/xks/v1`.
    pub(crate) fn path(self, uri_path: &str, key_id: &str) -> String {
        let last = match self {
            Self::GetHealthStatus => return [uri_path, "/health"].concat(),
            Self::GetKeyMetadata => "/metadata",
            Self::Encrypt => "/encrypt",
            Self::Decrypt => "/decrypt",
        };
        [uri_path, "/keys/", key_id, last].concat()
    }
}

/// What a request's path names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route<'a> {
    /// Selects the key store.
    pub path_prefix: &'a str,
    /// The call.
    pub operation: Operation,
    /// The external key id; empty for the health check.
    pub key_id: &'a str,
}

fn is_name(text: &str, punctuation: &[u8]) -> bool {
    let permitted = |byte: u8| byte.is_ascii_alphanumeric() || punctuation.contains(&byte);
    !text.is_empty() && text.bytes().all(permitted)
}

/// Whether AWS accepts this in front of `/kms/xks/v1`. The empty prefix is valid.
#[must_use]
pub fn is_path_prefix(text: &str) -> bool {
    let mut segments = text.split('/');
    text.len() + ROOT.len() <= URI_PATH_CHARACTERS_MAX
        && segments.next() == Some("")
        && segments.all(|segment| is_name(segment, b"-_"))
}

/// Whether this is a path prefix followed by `/kms/xks/v1`.
#[must_use]
pub fn is_uri_path(text: &str) -> bool {
    text.strip_suffix(ROOT).is_some_and(is_path_prefix)
}

/// Whether this can be an external key id.
#[must_use]
pub fn is_key_id(text: &str) -> bool {
    text.len() <= limits::KEY_ID_CHARACTERS && is_name(text, b"-._")
}

impl<'a> Route<'a> {
    /// A query is refused, and with it a presigned URL.
    pub fn parse(uri: &'a Uri) -> Result<Self> {
        let route = Self::from_path(uri.path()).filter(|route| is_path_prefix(route.path_prefix));
        route.filter(|_| uri.query().is_none()).ok_or_else(error::invalid_uri_path)
    }

    fn from_path(path: &'a str) -> Option<Self> {
        let (rest, last) = path.rsplit_once('/')?;
        let operation = match last {
            "health" => {
                let path_prefix = rest.strip_suffix(ROOT)?;
                return Some(Self {
                    path_prefix,
                    operation: Operation::GetHealthStatus,
                    key_id: "",
                });
            }
            "metadata" => Operation::GetKeyMetadata,
            "encrypt" => Operation::Encrypt,
            "decrypt" => Operation::Decrypt,
            _ => return None,
        };
        let (rest, key_id) = rest.rsplit_once('/')?;
        let path_prefix = rest.strip_suffix("/keys")?.strip_suffix(ROOT)?;
        is_key_id(key_id).then_some(Self { path_prefix, operation, key_id })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_read_from_their_end() {
        let uri = Uri::from_static("/kms/xks/v1/kms/xks/v1/keys/health/decrypt");
        let route = Route { path_prefix: ROOT, operation: Operation::Decrypt, key_id: "health" };
        assert_eq!(Route::parse(&uri), Ok(route));
        assert_eq!(Route::parse(&Uri::from_static("/kms/xks/v1/health")).unwrap().path_prefix, "");
    }

    #[test]
    fn other_paths_are_refused() {
        let long = format!("/kms/xks/v1/keys/{}/encrypt", "k".repeat(129));
        for path in [
            "/",
            "//kms/xks/v1/health",
            "/a/../kms/xks/v1/health",
            "/kms/xks/v1/health/",
            "/kms/xks/v1/health?X-Amz-Expires=604800",
            "/kms/xks/v1/keys//encrypt",
            "/kms/xks/v1/keys/a%20b/encrypt",
            "/kms/xks/v1/keys/a/sign",
            "/kms/xks/v2/health",
            &long,
        ] {
            assert_eq!(Route::parse(&path.parse().unwrap()), Err(error::invalid_uri_path()));
        }
    }
}
