//! Plain objects under names that the caller chooses, for a store that holds the audit trail.

use casemate_aws_wire::UnixMillis;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::{Attribute, Attributes};

use super::Store;
use crate::Result;

/// The most names that S3 lists in one response.
const PAGE: usize = 1000;

impl Store {
    /// Creates an object with user-defined metadata, which a directory store ignores. Returns
    /// `false` if the name is taken, possibly by an earlier attempt of this same call.
    pub async fn create_plain(
        &self,
        name: &str,
        bytes: Vec<u8>,
        metadata: &[(&'static str, &str)],
    ) -> Result<bool> {
        let mut attributes = Attributes::new();
        for (key, value) in metadata {
            attributes.insert(Attribute::Metadata((*key).into()), value.to_string().into());
        }

        let path = name.into();
        let bytes = bytes::Bytes::from(bytes);
        let put = || self.write_new(&path, bytes.clone(), attributes.clone());
        match self.hedged(bytes.len() as u64, put).await {
            Ok(()) => Ok(true),
            // A write-once bucket may deny a repeated upload instead of reporting the conflict.
            Err(error) => self.get(name, 0).await.ok().flatten().map(|_| false).ok_or(error),
        }
    }

    /// The first `limit` bytes of an object, if it exists.
    pub async fn read_plain(&self, name: &str, limit: u64) -> Result<Option<Vec<u8>>> {
        Ok(self.get(name, limit).await?.map(Vec::from))
    }

    /// Lists the objects below `folder` with their modification times, sorted by name.
    ///
    /// With `after`, which must be a name in that folder, only later names are listed. Empty
    /// objects without an extension are left out, because S3 tools use those to mark folders.
    pub async fn list_plain(
        &self,
        folder: &str,
        after: Option<&str>,
    ) -> Result<Vec<(String, UnixMillis)>> {
        let mut listing = match after {
            Some(after) => self.objects.list_with_offset(Some(&folder.into()), &after.into()),
            None => self.objects.list(Some(&folder.into())),
        };
        let mut objects = Vec::new();

        // The deadline applies to each page, because a trail can have any number of them.
        loop {
            let page: Vec<_> = self.request(listing.by_ref().take(PAGE).try_collect()).await?;
            let is_last = page.len() < PAGE;
            objects.extend(
                page.into_iter().filter(|it| it.size > 0 || it.location.extension().is_some()).map(
                    |it| (it.location.into(), UnixMillis(it.last_modified.timestamp_millis())),
                ),
            );
            if is_last {
                break;
            }
        }

        objects.sort();
        Ok(objects)
    }

    /// The sorted names of the folders in a folder.
    pub async fn list_plain_folders(&self, folder: &str) -> Result<Vec<String>> {
        self.folders(folder).await
    }
}
