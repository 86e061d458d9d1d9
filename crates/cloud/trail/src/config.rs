//! The `[trail]` table of `cloud.toml`.

use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use casemate_aws_wire::Region;
use casemate_backup::StoreConfig;
use serde::{Deserialize, Deserializer, de};

use crate::Result;
use crate::store::reworded;

/// One hour, as in CloudTrail. The AWS CLI looks only this far past the end of a time range for the
/// range's last digest.
const DIGEST_SECONDS_MAX: NonZeroU16 = NonZeroU16::new(3600).unwrap();

/// The trail's store and digest interval. The settings for reaching the store have the same names
/// as in `[backup]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "Section")]
pub struct TrailConfig {
    pub(crate) store: StoreConfig,
    pub(crate) digest_seconds: NonZeroU16,
}

/// The table as it is written. It repeats the fields of `StoreConfig`, because with
/// `#[serde(flatten)]` an error could not name the faulty key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Section {
    url: String,
    endpoint: Option<String>,
    #[serde(default)]
    allow_http: bool,
    region: Option<Region>,
    ca_file: Option<PathBuf>,
    credentials_file: Option<PathBuf>,
    #[serde(default)]
    instance_credentials: bool,
    #[serde(default, deserialize_with = "digest_seconds")]
    digest_seconds: Option<NonZeroU16>,
    #[serde(default, rename = "retention_days", deserialize_with = "no_retention")]
    _refused: (),
}

fn digest_seconds<'de, D: Deserializer<'de>>(
    input: D,
) -> std::result::Result<Option<NonZeroU16>, D::Error> {
    let seconds = NonZeroU16::deserialize(input).ok().filter(|it| *it <= DIGEST_SECONDS_MAX);
    seconds
        .map(Some)
        .ok_or_else(|| de::Error::custom("expected a whole number from 1 to 3600"))
}

fn no_retention<'de, D: Deserializer<'de>>(_input: D) -> std::result::Result<(), D::Error> {
    Err(de::Error::custom("remove this key from the trail, and expire its files in the store"))
}

impl From<Section> for TrailConfig {
    fn from(section: Section) -> Self {
        let store = StoreConfig {
            endpoint: section.endpoint,
            allow_http: section.allow_http,
            region: section.region,
            ca_file: section.ca_file,
            credentials_file: section.credentials_file,
            instance_credentials: section.instance_credentials,
            ..StoreConfig::new(section.url)
        };
        Self { store, digest_seconds: section.digest_seconds.unwrap_or(DIGEST_SECONDS_MAX) }
    }
}

impl TrailConfig {
    /// Returns the configuration of a trail at `url`, with the endpoint and credentials of
    /// `configured` if that is given.
    #[must_use]
    pub fn at(url: String, configured: Option<Self>) -> Self {
        match configured {
            Some(it) => Self { store: StoreConfig { url, ..it.store }, ..it },
            None => Self { store: StoreConfig::new(url), digest_seconds: DIGEST_SECONDS_MAX },
        }
    }

    /// How to reach the trail's store.
    #[must_use]
    pub const fn store(&self) -> &StoreConfig {
        &self.store
    }

    /// Resolves the configuration's relative paths against `base`.
    pub fn resolve_paths(&mut self, base: &Path) {
        self.store.resolve_paths(base);
    }

    /// Rejects malformed settings, and a location that overlaps the backups' location. This reads
    /// no file.
    pub fn check(&self, backup: Option<&StoreConfig>) -> Result<()> {
        let url = StoreConfig::new(&self.store.url).check();
        url.map_err(|error| format!("`trail.url`: {}", reworded(error)))?;
        self.store.check().map_err(reworded)?;

        let folder = |store: &StoreConfig| format!("{}/", store.url.trim_end_matches('/'));
        let own = folder(&self.store);
        let backups = backup.filter(|it| it.endpoint == self.store.endpoint).map(folder);
        if backups.is_some_and(|backups| own.starts_with(&backups) || backups.starts_with(&own)) {
            return Err(
                "`trail.url` must lie apart from `backup.url`: tenants read the trail".into()
            );
        }
        Ok(())
    }
}
