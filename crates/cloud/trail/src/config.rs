//! The `[trail]` table of `cloud.toml`.

use std::num::NonZeroU16;
use std::path::Path;

use casemate_backup::StoreConfig;
use serde::Deserialize;

use crate::Result;
use crate::store::reworded;

/// CloudTrail's interval. The AWS CLI looks only this far past the end of a range for its digest.
const DIGEST_SECONDS_MAX: NonZeroU16 = NonZeroU16::new(3600).unwrap();

/// Where the trail goes. The keys that reach the store are those of `[backup]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "toml::Table")]
pub struct TrailConfig {
    pub(crate) store: StoreConfig,
    pub(crate) digest_seconds: NonZeroU16,
}

impl TryFrom<toml::Table> for TrailConfig {
    type Error = String;

    fn try_from(mut table: toml::Table) -> std::result::Result<Self, String> {
        if table.contains_key("retention_days") {
            return Err("`[trail]` has no `retention_days`: expire its files in the store".into());
        }
        let digest_seconds = match table.remove("digest_seconds") {
            None => DIGEST_SECONDS_MAX,
            Some(value) => (value.try_into().ok())
                .filter(|seconds| *seconds <= DIGEST_SECONDS_MAX)
                .ok_or("`trail.digest_seconds` must be 1 to 3600")?,
        };
        let store =
            table.try_into().map_err(|error: toml::de::Error| error.message().to_owned())?;
        Ok(Self { store, digest_seconds })
    }
}

impl TrailConfig {
    /// The trail at `url`, reached with the endpoint and credentials of `configured`.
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

    /// Makes the paths relative to `base`.
    pub fn resolve_paths(&mut self, base: &Path) {
        self.store.resolve_paths(base);
    }

    /// Rejects malformed settings, and a place that overlaps the backups. It reads no file.
    pub fn check(&self, backup: Option<&StoreConfig>) -> Result<()> {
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
