//! Parses and validates an `[[oidc_issuers]]` table of `cloud.toml`.

use std::path::{Path, PathBuf};

use reqwest::Url;
use serde::Deserialize;

use crate::shared::{self, CustomerRule};

/// An issuer that accounts may trust.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IssuerConfig {
    pub(crate) url: String,
    pub(crate) keys_file: Option<PathBuf>,
    pub(crate) keys_url: Option<String>,
    /// The file with the CA certificates that the issuer's server certificate must chain to.
    pub ca_file: Option<PathBuf>,
    pub(crate) bearer_token_file: Option<PathBuf>,
    shared: Option<bool>,
    customer_claims: Option<Vec<String>>,
    #[serde(default)]
    allow_customer_patterns: bool,
    #[serde(default)]
    pub(crate) trust_mfa: bool,
    #[serde(default)]
    pub(crate) mfa_acr_values: Vec<String>,
    pub(crate) console: Option<ConsoleConfig>,
}

/// The console's registration as a client of the issuer.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConsoleConfig {
    pub(crate) name: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_secret_file: Option<PathBuf>,
    pub(crate) redirect_url: String,
    pub(crate) token_url: Option<String>,
    pub(crate) scopes: Option<Vec<String>>,
}

/// Returns the name that identifies an issuer: its URL without `https://` and without a final
/// slash.
#[must_use]
pub fn issuer_name(url: &str) -> Option<&str> {
    let name = url.strip_prefix("https://")?;
    Some(name.strip_suffix('/').unwrap_or(name))
}

/// Parses an HTTPS URL. The error names the setting `key`, but does not quote the URL, which may
/// contain a password.
pub(crate) fn https_url(key: &str, text: &str) -> Result<Url, String> {
    let plain = |url: &Url| url.username().is_empty() && url.password().is_none();
    let url = Url::parse(text).ok().filter(|url| url.scheme() == "https" && plain(url));
    url.ok_or_else(|| format!("`{key}` must be an https URL without a user or password"))
}

impl IssuerConfig {
    /// Resolves the relative paths of this entry's files against the directory `base`.
    pub fn resolve_paths(&mut self, base: &Path) {
        let secret = self.console.as_mut().map(|console| &mut console.client_secret_file);
        let files = [&mut self.keys_file, &mut self.ca_file, &mut self.bearer_token_file];
        for path in files.into_iter().chain(secret).flatten() {
            *path = base.join(&*path);
        }
    }

    pub(crate) fn name(&self) -> Result<&str, String> {
        https_url("url", &self.url)?;
        let plain =
            |name: &&str| name.bytes().all(|it| it.is_ascii_graphic() && !b"?#*".contains(&it));
        let name = issuer_name(&self.url).filter(plain).filter(|_| self.url.len() <= 255);
        Ok(name
            .ok_or("`url` must have at most 255 ASCII characters, and no space, `?`, `#` or `*`")?)
    }

    /// The issuer's name, if it is unknown whether the issuer is shared: the entry does not set
    /// `shared`, and the issuer is not a well-known one.
    #[must_use]
    pub fn undeclared_name(&self) -> Option<&str> {
        self.name().ok().filter(|name| self.shared.is_none() && !shared::ISSUERS.contains(name))
    }

    /// The rule for trust policies if the issuer is shared, and otherwise `None`. This reads no
    /// file.
    pub fn customer_rule(&self) -> Result<Option<CustomerRule>, String> {
        let issuer = self.name()?;
        let allows_patterns = self.allow_customer_patterns;
        if self.shared.unwrap_or_else(|| shared::ISSUERS.contains(&issuer)) {
            let default = || shared::CUSTOMER_CLAIMS.map(String::from).into();
            let claims = self.customer_claims.clone().unwrap_or_else(default);
            Ok(Some(CustomerRule { issuer: issuer.into(), claims, allows_patterns }))
        } else if self.customer_claims.is_some() {
            Err("`customer_claims` needs `shared = true`".into())
        } else if allows_patterns {
            Err("`allow_customer_patterns` needs `shared = true`".into())
        } else {
            Ok(None)
        }
    }
}
