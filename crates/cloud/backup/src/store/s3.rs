//! The S3 client and its credentials.
//!
//! If `object_store` is given no credentials, it asks the instance metadata service for some. To
//! prevent that, the client always gets a credential provider, unless the operator has set
//! `instance_credentials`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use object_store::aws::{
    AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider, Checksum,
};
use object_store::{
    BackoffConfig, Certificate, ClientOptions, CredentialProvider, RetryConfig,
    StaticCredentialProvider,
};
use zeroize::Zeroizing;

use super::{StoreConfig, failed};
use crate::{Error, Result};

/// The variables through which a platform offers credentials. Others, such as
/// `AWS_ENDPOINT_URL`, often point at this very cloud and are ignored.
const PLATFORM_VARIABLES: [(&str, AmazonS3ConfigKey); 7] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", AmazonS3ConfigKey::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", AmazonS3ConfigKey::RoleArn),
    ("AWS_ROLE_SESSION_NAME", AmazonS3ConfigKey::RoleSessionName),
    ("AWS_ENDPOINT_URL_STS", AmazonS3ConfigKey::StsEndpoint),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", AmazonS3ConfigKey::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", AmazonS3ConfigKey::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", AmazonS3ConfigKey::ContainerAuthorizationTokenFile),
];

/// The retries after `SlowDown`, other server errors and broken connections. The client adds
/// jitter.
const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(2),
        base: 3.0,
    },
    max_retries: 50,
    retry_timeout: Duration::from_secs(20),
};

/// The HTTP client's settings, with the CAs that the operator has named.
pub(super) fn options(config: &StoreConfig) -> Result<ClientOptions> {
    let mut options = ClientOptions::new().with_allow_http(config.allow_http);
    if let Some(file) = &config.ca_file {
        let pem = casemate_keyfile::read_text(file).map_err(Error::other)?;
        let roots = Certificate::from_pem_bundle(pem.as_bytes()).unwrap_or_default();
        if roots.is_empty() {
            return Err(Error::Other(format!("{} holds no PEM certificate", file.display())));
        }
        options = roots.into_iter().fold(options, ClientOptions::with_root_certificate);
    }
    Ok(options)
}

pub(super) fn client(config: &StoreConfig, bucket: &str) -> Result<AmazonS3> {
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(config.region.as_deref().unwrap_or("us-east-1"))
        .with_client_options(options(config)?)
        .with_retry(RETRY)
        // Object Lock refuses uploads without a checksum.
        .with_checksum_algorithm(Checksum::SHA256);
    if let Some(endpoint) = &config.endpoint {
        builder = builder.with_endpoint(endpoint);
    }

    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    if let Some(provider) = credentials(config, variable)? {
        builder = builder.with_credentials(provider);
    } else {
        for (name, key) in PLATFORM_VARIABLES {
            if let Some(value) = variable(name) {
                builder = builder.with_config(key, value);
            }
        }
    }

    builder.build().map_err(failed)
}

/// Chooses the source of credentials. Returns `None` if the client should get them from the
/// platform, such as from instance metadata.
fn credentials(
    config: &StoreConfig,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<AwsCredentialProvider>> {
    if config.instance_credentials {
        return Ok(None);
    }
    if let Some(file) = &config.credentials_file {
        read_credentials(file)?;
        return Ok(Some(Arc::new(CredentialsFile(file.clone()))));
    }

    let Some((key_id, secret_key)) =
        variable("AWS_ACCESS_KEY_ID").zip(variable("AWS_SECRET_ACCESS_KEY"))
    else {
        return Err(Error::other(
            "the backup store needs credentials: set `backup.credentials_file`, or \
             AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or `backup.instance_credentials`",
        ));
    };
    let credential = AwsCredential { key_id, secret_key, token: variable("AWS_SESSION_TOKEN") };
    Ok(Some(Arc::new(StaticCredentialProvider::new(printable(credential).map_err(Error::Other)?))))
}

/// Reads the credentials file for every request, so that the key can be rotated without a restart.
#[derive(Debug)]
struct CredentialsFile(PathBuf);

impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    fn get_credential<'provider, 'future>(
        &'provider self,
    ) -> BoxFuture<'future, object_store::Result<Arc<AwsCredential>>>
    where
        'provider: 'future,
        Self: 'future,
    {
        let credential = read_credentials(&self.0)
            .map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() });
        Box::pin(std::future::ready(credential.map(Arc::new)))
    }
}

fn read_credentials(file: &Path) -> Result<AwsCredential> {
    let text = Zeroizing::new(casemate_keyfile::read_text(file).map_err(Error::other)?);
    parse_credentials(&text).map_err(|fault| Error::Other(format!("{}: {fault}", file.display())))
}

fn parse_credentials(text: &str) -> std::result::Result<AwsCredential, String> {
    let optional = |name: &str| {
        let pairs = text.split(['\n', '\r']).filter_map(|line| line.split_once('='));
        let mut values = pairs.filter(|(key, _)| key.trim().eq_ignore_ascii_case(name));
        match (values.next(), values.next()) {
            (_, Some(_)) => Err(format!("{name} appears twice; the file must hold one profile")),
            (first, None) => Ok(first.map(|(_, value)| value.trim().to_owned())),
        }
    };
    let required = |name: &str| {
        optional(name)?
            .filter(|value| !value.is_empty())
            .ok_or_else(|| format!("{name} is missing"))
    };

    printable(AwsCredential {
        key_id: required("aws_access_key_id")?,
        secret_key: required("aws_secret_access_key")?,
        token: optional("aws_session_token")?.filter(|token| !token.is_empty()),
    })
}

/// Rejects a key id or token that is not printable ASCII, because both are sent in HTTP headers.
fn printable(credential: AwsCredential) -> std::result::Result<AwsCredential, String> {
    let token = credential.token.as_deref().unwrap_or_default();
    if credential.key_id.chars().chain(token.chars()).all(|c| c.is_ascii_graphic()) {
        return Ok(credential);
    }
    Err("the access key id and the session token must be printable ASCII without spaces".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_setting_leaves_credentials_to_the_platform() {
        let config = StoreConfig::new("s3://bucket");
        let error = credentials(&config, |_| None).unwrap_err();
        assert!(error.to_string().contains("needs credentials"));
        let only_id = |name: &str| (name == "AWS_ACCESS_KEY_ID").then(|| "id".to_owned());
        assert!(credentials(&config, only_id).is_err());
        assert!(credentials(&config, |_| Some("x".into())).unwrap().is_some());
        let absent =
            StoreConfig { credentials_file: Some("/nonexistent".into()), ..config.clone() };
        assert!(credentials(&absent, |_| Some("x".into())).is_err());
        let platform = StoreConfig { instance_credentials: true, ..config };
        assert!(credentials(&platform, |_| None).unwrap().is_none());
    }

    #[test]
    fn a_credentials_file_holds_one_profile() {
        let text = "[default]\r\n# aws_access_key_id = old\r\nAWS_ACCESS_KEY_ID=id\r\n\
                    aws_secret_access_key = a/b=\r\n";
        let AwsCredential { key_id, secret_key, token } = parse_credentials(text).unwrap();
        assert_eq!((key_id.as_str(), secret_key.as_str(), token), ("id", "a/b=", None));
        assert!(parse_credentials(&text.repeat(2)).unwrap_err().contains("one profile"));
        assert!(parse_credentials("aws_access_key_id = id").unwrap_err().contains("missing"));
        assert!(parse_credentials(&text.replace("=id", "=i\u{1}d")).is_err());
    }
}
