//! Tests whether two endpoints are one server.
//!
//! Equal objects do not prove that, because servers can replicate in both directions. They do not
//! replicate a multipart upload before it is complete.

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

/// It differs in one character, because some servers check only the form of an id.
fn unknown_id(id: &str) -> MultipartId {
    let mut unknown = id.to_owned();
    let last = unknown.pop();
    unknown.push(if last == Some('0') { '1' } else { '0' });
    unknown
}
