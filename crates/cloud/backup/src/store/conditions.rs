//! Tests whether an S3 server honours `If-None-Match`, and so refuses to replace an existing
//! object. The backup relies on that to keep two writers from overwriting each other.

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Attributes, Error, ObjectStoreExt as _};

use super::Store;
use crate::Result;

pub(super) const CONDITIONAL: &str = "conditional-write-test";
const UNCONDITIONAL: &str = "unconditional-write-test";
const CONTENT: &[u8] = b"Casemate tests the store's support of If-None-Match with this object.\n";

impl Store {
    /// Returns `false` if the server refuses the upload because the object exists.
    async fn create_test_object(&self) -> Result<bool> {
        let path = Path::from(CONDITIONAL);
        let create = async {
            match self.write_new(&path, Bytes::from_static(CONTENT), Attributes::new()).await {
                // A write-once bucket may deny a repeated upload instead of reporting the conflict.
                Err(error @ (Error::AlreadyExists { .. } | Error::PermissionDenied { .. })) => {
                    self.objects.head(&path).await.map(|_| false).or(Err(error))
                }
                result => result.map(|()| true),
            }
        };
        self.request(create).await
    }

    /// Describes what the server does wrong with `If-None-Match`, or returns `None` if it works. An
    /// error means that the test could not tell.
    pub async fn conditional_write_fault(&self) -> Result<Option<String>> {
        if self.directory.is_some() {
            return Ok(None);
        }

        let mut created = self.create_test_object().await;
        if created.is_err() {
            // A plain upload tells a rejected header from an outage or wrong credentials, in which
            // it fails too.
            let path = Path::from(UNCONDITIONAL);
            self.request(self.objects.put(&path, CONTENT.into())).await?;
            created = self.create_test_object().await;
        }

        Ok(match created {
            Err(crate::Error::Store(cause)) => {
                Some(format!("it rejects uploads with that header: {cause}"))
            }
            created => (created? && self.create_test_object().await?).then(|| {
                "it ignores that header, so writers can replace each other's objects".into()
            }),
        })
    }
}
