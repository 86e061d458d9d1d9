//! Reads a bucket's Object Lock configuration.
//!
//! Casemate's uploads ask for no retention, so only the bucket's default retention locks them.
//! `object_store` has no call for this setting, so the request is a URL that it has signed.

use futures_util::TryStreamExt as _;
use object_store::client::{HttpConnector as _, HttpRequest, HttpRequestBody, ReqwestConnector};
use object_store::path::Path;
use object_store::signer::{Method, SignedUrlOptions, Signer as _};

use super::config::Location;
use super::{Store, TIMEOUT, failed, s3};
use crate::{Error, Result};

const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Whether the answer to `GetObjectLockConfiguration` shows Object Lock without a default
/// retention.
fn lacks_retention(answer: &str) -> bool {
    let answer = String::from_iter(answer.split_whitespace());
    let has_period = ["<Days>", "<Years>"].iter().any(|tag| {
        answer
            .split_once(tag)
            .is_some_and(|(_, rest)| rest.starts_with(|it| matches!(it, '1'..='9')))
    });
    answer.contains("<ObjectLockEnabled>Enabled<") && !has_period
}

impl Store {
    /// Whether the bucket has Object Lock turned on, and yet locks no upload. The result is false
    /// if the server does not show the setting to these credentials. An error means that the server
    /// did not answer.
    pub async fn locks_nothing(&self) -> Result<bool> {
        let Location::Bucket { name, .. } = self.config.location()? else { return Ok(false) };
        let answer = tokio::time::timeout(TIMEOUT, self.object_lock_configuration(&name)).await;
        let answer = answer.map_err(failed)??;
        Ok(lacks_retention(&String::from_utf8_lossy(&answer)))
    }

    /// Returns the body of the server's answer, which may be a refusal.
    async fn object_lock_configuration(&self, bucket: &str) -> Result<Vec<u8>> {
        let options = SignedUrlOptions::new().with_query([("object-lock", "")]);
        let signer = s3::client(&self.config, bucket)?;
        let url = signer.signed_url_opts(Method::GET, &Path::default(), TIMEOUT, &options).await;

        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = url.map_err(failed)?.as_str().parse().map_err(failed)?;
        let client = ReqwestConnector::default().connect(&s3::options(&self.config)?);
        let response = client.map_err(failed)?.execute(request).await.map_err(failed)?;
        if response.status().is_server_error() && response.status() != 501 {
            return Err(Error::Store(format!("it answers {}", response.status())));
        }

        let mut parts = response.into_body().bytes_stream();
        let mut body = Vec::new();
        while body.len() < ANSWER_BYTES_MAX
            && let Some(part) = parts.try_next().await.map_err(failed)?
        {
            body.extend(part);
        }
        Ok(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_enabled_lock_without_a_period_locks_nothing() {
        let enabled = |rule: &str| {
            format!(
                "<ObjectLockConfiguration>\n <ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}\
                 </ObjectLockConfiguration>"
            )
        };
        let period =
            |text| enabled(&format!("<Rule><DefaultRetention>{text}</DefaultRetention></Rule>"));

        for answer in [enabled(""), enabled("<Rule/>"), period("<Days>0</Days>")] {
            assert!(lacks_retention(&answer), "{answer}");
        }
        let refusal = "<Error><Code>ObjectLockConfigurationNotFoundError</Code></Error>".into();
        for answer in [period("<Days>30</Days>"), period("<Days>0</Days><Years>1</Years>"), refusal]
        {
            assert!(!lacks_retention(&answer), "{answer}");
        }
    }
}
