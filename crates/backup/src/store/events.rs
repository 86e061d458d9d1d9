//! Batches of events, as `events/NAME.jsonl.gz`. They are neither encrypted nor signed.

use super::Store;
use crate::Result;

const FOLDER: &str = "events/";
const SUFFIX: &str = ".jsonl.gz";

fn path(name: &str) -> String {
    format!("{FOLDER}{name}{SUFFIX}")
}

impl Store {
    /// Stores a compressed batch, unless one has this name. A name may contain `/`.
    pub async fn put_events(&self, name: &str, gzip: Vec<u8>) -> Result<()> {
        self.create(&path(name), gzip.into()).await.map(drop)
    }

    /// The sorted names of the batches that begin with `prefix`.
    pub async fn list_events(&self, prefix: &str) -> Result<Vec<String>> {
        let folder = prefix.rsplit_once('/').unwrap_or_default().0;
        let objects = self.list(&format!("{FOLDER}{folder}")).await?;
        let names =
            objects.iter().filter_map(|it| it.name.strip_prefix(FOLDER)?.strip_suffix(SUFFIX));
        Ok(names.filter(|name| name.starts_with(prefix)).map(String::from).collect())
    }

    /// Deletes a batch if it exists.
    pub async fn delete_events(&self, name: &str) -> Result<()> {
        self.delete(&[path(name)]).await
    }
}
