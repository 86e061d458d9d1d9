//! Access to the object store, which is an S3 bucket or a directory.
//!
//! An object is written once and never replaced: every upload fails if its name is taken. This
//! module knows nothing of the objects' format. It adds timeouts, repeats slow requests
//! (`hedging`), and tells a damaged object from an outage (`unreadable`).

mod conditions;
mod config;
mod directory;
mod events;
mod hedging;
mod object_lock;
mod s3;
mod same_server;
mod trail;
mod unreadable;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use casemate_aws_wire::UnixMillis;
use casemate_restore_rules::histories::Address;
use config::Location;
pub use config::StoreConfig;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{Attributes, ObjectStore, ObjectStoreExt as _, PutMode, PutOptions};
use unreadable::Readability;

use crate::{Error, Result};

/// The limit for each request. It also applies to a directory, which may be on a network file
/// system that hangs.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The limit of S3's `DeleteObjects`.
const DELETE_BATCH: usize = 1000;

/// A connection to the store. Clones share it.
#[derive(Clone)]
pub struct Store {
    objects: Arc<dyn ObjectStore>,
    /// The multipart upload API, which only a bucket has.
    uploads: Option<Arc<dyn MultipartStore>>,
    /// The path of a directory store. The directory must exist: if it were created here, backups
    /// could end up below a mount point whose file system is absent.
    directory: Option<PathBuf>,
    config: Arc<StoreConfig>,
    readability: Arc<Readability>,
}

/// An object as a listing shows it.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub(crate) name: String,
    pub(crate) size: u64,
    /// When the object was written, by the store's clock.
    pub(crate) modified: UnixMillis,
}

/// Converts an error of the store's client. It appends the innermost cause, such as "connection
/// refused", which the client's own message omits.
fn failed(error: impl std::error::Error) -> Error {
    let mut text = error.to_string();
    let innermost = std::iter::successors(error.source(), |cause| cause.source()).last();
    if let Some(cause) = innermost.map(ToString::to_string).filter(|it| !text.contains(it)) {
        text = format!("{text}: {cause}");
    }
    Error::Store(text)
}

impl Store {
    /// Checks the settings and credentials. It does not contact the store.
    pub fn open(config: &StoreConfig) -> Result<Self> {
        config.check()?;

        let mut uploads = None;
        let mut directory = None;
        let objects: Arc<dyn ObjectStore> = match config.location()? {
            Location::Bucket { name, prefix } => {
                let prefix = Path::parse(prefix).map_err(failed)?;
                let bucket = Arc::new(PrefixStore::new(s3::client(config, &name)?, prefix));
                uploads = Some(bucket.clone() as Arc<dyn MultipartStore>);
                bucket
            }
            Location::Directory(path) => {
                Arc::new(directory::objects(directory.insert(path)).map_err(failed)?)
            }
        };

        Ok(Self {
            objects,
            uploads,
            directory,
            config: Arc::new(config.clone()),
            readability: Arc::default(),
        })
    }

    pub(crate) fn url(&self) -> &str {
        self.config.plain_url()
    }

    pub(crate) fn address(&self) -> Address<'_> {
        Address { url: self.url(), endpoint: self.config.endpoint.as_deref() }
    }

    /// Opens another store with this store's settings and credentials.
    ///
    /// The other store can be a directory, another bucket on this store's server, or the same URL
    /// at another endpoint. Returns `None` for any other bucket, because the credentials do not
    /// belong there.
    pub(crate) fn beside(&self, url: &str, endpoint: Option<&str>) -> Result<Option<Self>> {
        let mut config = StoreConfig { url: url.into(), ..StoreConfig::clone(&self.config) };
        if config.directory().is_none() {
            let is_own_server = self.address().endpoint == endpoint;
            if self.directory.is_some() || !(is_own_server || url == self.url()) {
                return Ok(None);
            }
            config.endpoint = endpoint.map(String::from);
        }
        Self::open(&config).map(Some)
    }

    /// Runs one request with the timeout. For a directory store, it first checks that the directory
    /// exists.
    async fn request<T>(&self, work: impl Future<Output = object_store::Result<T>>) -> Result<T> {
        let checked = async {
            if let Some(directory) = self.directory.clone() {
                let shown = directory.display().to_string();
                let found = tokio::task::spawn_blocking(move || directory.read_dir().map(drop));
                found
                    .await
                    .map_err(failed)?
                    .map_err(|it| Error::Store(format!("{shown}: {it}")))?;
            }
            Box::pin(work).await.map_err(failed)
        };

        let late = || Error::Store(format!("no answer within {} s", TIMEOUT.as_secs()));
        tokio::time::timeout(TIMEOUT, checked).await.unwrap_or_else(|_| Err(late()))
    }

    /// Runs a request that transfers about `bytes`, and repeats it in parallel if a bucket answers
    /// slowly.
    async fn hedged<T, F>(&self, bytes: u64, attempt: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let delays = if self.directory.is_some() { &[] } else { hedging::delays(bytes) };
        self.request(hedging::hedge(delays, attempt)).await
    }

    /// Uploads an object, and fails if the name is taken. A directory store ignores the attributes.
    async fn write_new(
        &self,
        path: &Path,
        bytes: Bytes,
        attributes: Attributes,
    ) -> object_store::Result<()> {
        if let Some(directory) = &self.directory {
            return directory::create(directory.clone(), path.clone(), bytes).await;
        }
        let options = PutOptions { attributes, ..PutMode::Create.into() };
        self.objects.put_opts(path, bytes.into(), options).await.map(drop)
    }

    /// Creates an object. Returns `false` if the name is taken, possibly by an earlier attempt of
    /// this same call.
    pub(crate) async fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        let path = Path::from(name);
        self.hedged(bytes.len() as u64, || async {
            match self.write_new(&path, bytes.clone(), Attributes::new()).await {
                // S3 also reports a conflict with an upload that is under way and may yet fail. So
                // the name counts as taken only if the object exists.
                Err(conflict @ object_store::Error::AlreadyExists { .. }) => {
                    self.objects.head(&path).await.map(|_| false).or(Err(conflict))
                }
                result => result.map(|()| true),
            }
        })
        .await
    }

    /// Creates an object, and also succeeds if the store already has exactly these bytes under the
    /// name. The call can therefore be repeated after a failure with an unknown outcome.
    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        let refusal = match self.create(name, bytes.clone()).await {
            Ok(true) => return Ok(()),
            Ok(false) => Error::Store(format!("{name} is being written by another request")),
            // A write-once bucket may deny a repeated upload instead of reporting the conflict.
            Err(error) => error,
        };

        match self.get(name, bytes.len() as u64 + 1).await {
            Ok(Some(stored)) if stored == bytes => Ok(()),
            Ok(Some(_)) => Err(Error::Diverged(format!("another writer has created {name}"))),
            _ => Err(refusal),
        }
    }

    /// The first `limit` bytes of an object, if it exists.
    pub(crate) async fn get(&self, name: &str, limit: u64) -> Result<Option<Bytes>> {
        self.hedged(0, || async {
            let path = name.into();
            let size = match self.objects.head(&path).await {
                Err(object_store::Error::NotFound { .. }) => return Ok(None),
                // If a policy limits listings to a prefix, S3 answers "access denied" for a missing
                // object.
                Err(object_store::Error::PermissionDenied { .. })
                    if self.is_listed(name).await.is_ok_and(|it| !it) =>
                {
                    return Ok(None);
                }
                found => found?.size,
            };
            self.range(&path, size.min(limit)).await.map(Some)
        })
        .await
    }

    /// Whether a listing shows the object `name`. The listing starts just before that name, because
    /// a folder can have thousands of objects.
    async fn is_listed(&self, name: &str) -> object_store::Result<bool> {
        let folder = name.rsplit_once('/').map(|(folder, _)| Path::from(folder));
        let mut before = name.chars();
        before.next_back();

        let mut listed = self.objects.list_with_offset(folder.as_ref(), &before.as_str().into());
        while let Some(object) = listed.try_next().await? {
            if object.location.as_ref() >= name {
                return Ok(object.location.as_ref() == name);
            }
        }
        Ok(false)
    }

    /// The first `limit` bytes of a listed object, in one request.
    async fn read(&self, object: &Listed, limit: u64) -> Result<Bytes> {
        let path = Path::from(object.name.as_str());
        let length = object.size.min(limit);
        self.hedged(length, || self.range(&path, length)).await
    }

    async fn range(&self, path: &Path, length: u64) -> object_store::Result<Bytes> {
        if length == 0 { Ok(Bytes::new()) } else { self.objects.get_range(path, 0..length).await }
    }

    /// All objects below a folder, sorted by name.
    pub(crate) async fn list(&self, folder: &str) -> Result<Vec<Listed>> {
        let folder = Path::from(folder);
        let found: Vec<_> =
            self.hedged(0, || self.objects.list(Some(&folder)).try_collect()).await?;
        let objects = found.into_iter().map(|object| Listed {
            name: object.location.into(),
            size: object.size,
            modified: UnixMillis(object.last_modified.timestamp_millis()),
        });
        let mut objects: Vec<_> = objects.collect();
        objects.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(objects)
    }

    /// The sorted names of the folders in a folder.
    pub(crate) async fn folders(&self, folder: &str) -> Result<Vec<String>> {
        let folder = Path::from(folder);
        let found = self.hedged(0, || self.objects.list_with_delimiter(Some(&folder))).await?;
        let names = found.common_prefixes.iter().filter_map(|path| path.filename());
        let mut names: Vec<_> = names.map(String::from).collect();
        names.sort();
        Ok(names)
    }

    pub(crate) async fn delete(&self, names: &[String]) -> Result<()> {
        for batch in names.chunks(DELETE_BATCH) {
            let paths: Vec<_> = batch.iter().map(|name| Ok(Path::from(name.as_str()))).collect();
            let results = self.objects.delete_stream(stream::iter(paths).boxed());
            let results = results.map(|result| match result {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                result => result.map(drop),
            });
            self.request(results.try_collect::<()>()).await?;
        }
        Ok(())
    }

    /// In a directory store, removes the empty directory that remains after a folder's objects were
    /// deleted.
    pub(crate) fn remove_empty_folder(&self, folder: &str) {
        if let Some(directory) = &self.directory {
            drop(std::fs::remove_dir(directory.join(folder)));
        }
    }
}
