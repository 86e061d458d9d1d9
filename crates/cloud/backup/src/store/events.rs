//! Stores batches of the event log, as `events/NAME.jsonl.gz`. They are neither encrypted nor
//! signed.

use super::Store;
use crate::Result;

const FOLDER: &str = "events/";
const SUFFIX: &str = ".jsonl.gz";

fn path(name: &str) -> String {
    format!("{FOLDER}{name}{SUFFIX}")
}

impl Store {
    /// Stores a compressed batch, unless a batch with this name exists. The name may contain `/`.
    pub async fn put_events(&self, name: &str, gzip: Vec<u8>) -> Result<()> {
        self.create(&path(name), gzip.into()).await.map(drop)
    }

    /// The sorted names of the folders that have batches.
    pub async fn event_folders(&self) -> Result<Vec<String>> {
        self.folders(FOLDER).await
    }

    /// Deletes the batches in a folder.
    pub async fn delete_event_folder(&self, folder: &str) -> Result<()> {
        let folder = format!("{FOLDER}{folder}");
        let names = self.list_plain(&folder, None).await?.into_iter().map(|(name, _)| name);
        self.delete(&Vec::from_iter(names.filter(|name| name.ends_with(SUFFIX)))).await?;
        self.remove_empty_folder(&folder);
        Ok(())
    }
}
