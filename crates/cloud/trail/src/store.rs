//! Blocking access to the trail's store.

use std::io::{self, Read as _};

use casemate_aws_wire::UnixMillis;
use casemate_backup::Store;
use flate2::bufread::GzDecoder;
use tokio::runtime::Handle;

use crate::{Error, Result, TrailConfig};

/// The size limit for reading a file, compressed or not. The trail never writes a larger file.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Rewords an error of the store's client, which speaks of backups, so that it speaks of the trail.
pub(crate) fn reworded(error: casemate_backup::Error) -> Error {
    let terms =
        [("`backup.", "`trail."), ("backup store", "trail store"), ("backup URL", "trail URL")];
    terms
        .into_iter()
        .fold(error.to_string(), |text, (old, new)| text.replace(old, new))
        .into()
}

/// Decompresses a gzip file. Data after the end of the gzip stream is an error, so that nothing can
/// be appended to a file unnoticed.
pub(crate) fn decompress(gzip: &[u8]) -> io::Result<Vec<u8>> {
    let (mut decoder, mut content) = (GzDecoder::new(gzip), Vec::new());
    decoder.by_ref().take(FILE_BYTES_MAX).read_to_end(&mut content)?;
    if decoder.into_inner().is_empty() {
        Ok(content)
    } else {
        Err(io::ErrorKind::InvalidData.into())
    }
}

/// The files of a trail. Their names are relative to the trail's URL, and begin with `AWSLogs/`.
#[derive(Clone)]
pub(crate) struct Files {
    store: Store,
    runtime: Handle,
    /// The bucket name that digests record. It is empty if the store is a directory.
    pub(crate) bucket: String,
    prefix: String,
}

impl Files {
    pub(crate) fn open(config: &TrailConfig, runtime: Handle) -> Result<Self> {
        let store = Store::open(&config.store).map_err(reworded)?;
        let path = config.store.url.strip_prefix("s3://").unwrap_or_default();
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        let prefix = prefix.split('/').filter(|part| !part.is_empty()).flat_map(|it| [it, "/"]);
        Ok(Self { store, runtime, bucket: bucket.into(), prefix: prefix.collect() })
    }

    /// Returns the S3 key of the file `name`, which includes the trail's prefix.
    pub(crate) fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Creates a file, and never replaces one. Returns `false` if the name already exists, possibly
    /// from an earlier attempt of this same call.
    pub(crate) fn create(
        &self,
        name: &str,
        bytes: Vec<u8>,
        metadata: &[(&'static str, &str)],
    ) -> Result<bool> {
        self.runtime.block_on(self.store.create_plain(name, bytes, metadata)).map_err(reworded)
    }

    pub(crate) fn read(&self, name: &str) -> Result<Option<Vec<u8>>> {
        self.runtime.block_on(self.store.read_plain(name, FILE_BYTES_MAX)).map_err(reworded)
    }

    /// Lists the files below `folder` whose names sort after `after`, in order and with their
    /// modification times.
    pub(crate) fn list(
        &self,
        folder: &str,
        after: Option<&str>,
    ) -> Result<Vec<(String, UnixMillis)>> {
        self.runtime.block_on(self.store.list_plain(folder, after)).map_err(reworded)
    }

    /// Like [`Self::list`], for files at the same folder depth as `after`. If the store is a
    /// directory, this avoids walking the earlier folders, whose number grows with the trail's age.
    pub(crate) fn list_later(
        &self,
        folder: &str,
        after: Option<&str>,
    ) -> Result<Vec<(String, UnixMillis)>> {
        let below =
            after.and_then(|it| it.strip_prefix(folder)?.strip_prefix('/')?.split_once('/'));
        let Some((first, _)) = below.filter(|_| self.bucket.is_empty()) else {
            return self.list(folder, after);
        };

        let mut files = Vec::new();
        for child in self.folders(folder)?.iter().filter(|child| child.as_str() >= first) {
            let after = after.filter(|_| child == first);
            files.extend(self.list_later(&format!("{folder}/{child}"), after)?);
        }
        Ok(files)
    }

    pub(crate) fn folders(&self, folder: &str) -> Result<Vec<String>> {
        self.runtime.block_on(self.store.list_plain_folders(folder)).map_err(reworded)
    }
}
