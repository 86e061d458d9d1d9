//! Tests whether two endpoints are names of the same S3 server.
//!
//! Finding the same objects at both does not prove that, because two servers can replicate to each
//! other. But servers do not replicate an incomplete multipart upload. So the test begins an upload
//! at one endpoint, and tries to continue it at the other.

use object_store::MultipartId;
use object_store::path::Path;

use super::Store;
use crate::{Error, Result};

/// The upload is never completed, so no object gets this name.
const NAME: &str = "same-server-test";

impl Store {
    /// Succeeds if `other` can continue an upload that this store has begun.
    pub(crate) async fn check_same_server(&self, other: &Self) -> Result<()> {
        let (Some(own), Some(theirs)) = (&self.uploads, &other.uploads) else {
            return Err(Error::other("a directory has no server"));
        };
        let path = Path::from(NAME);
        let id = self.request(own.create_multipart(&path)).await?;

        let add_part = async |id| other.request(theirs.put_part(&path, &id, 0, "-".into())).await;
        let result = match add_part(id.clone()).await {
            Ok(_) if add_part(unknown_id(&id)).await.is_ok() => {
                Err(Error::other("it accepts parts of uploads that do not exist"))
            }
            result => result.map(drop),
        };

        if let Err(error) = self.request(own.abort_multipart(&path, &id)).await {
            tracing::warn!(%error, "the incomplete upload `{NAME}` stays in the backup store");
        }
        result
    }
}

/// Returns an upload id that does not exist. It differs from `id` in only one character, because
/// some servers check only whether an id is well-formed.
fn unknown_id(id: &str) -> MultipartId {
    let mut unknown = id.to_owned();
    let last = unknown.pop();
    unknown.push(if last == Some('0') { '1' } else { '0' });
    unknown
}
