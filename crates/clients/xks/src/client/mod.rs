//! KMS's side of the API: signed requests, and the checks of a proxy's replies.

mod failure;
pub mod reply;

use casemate_aws_wire::{Region, Timestamp};
use http::HeaderValue;
use http::header::{CONTENT_TYPE, HOST};

pub use self::failure::Failure;
use crate::{Call, Credential, Error, Metadata, Request, Result};

/// An external key store, as KMS addresses it.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// The proxy's name.
    pub host: &'a str,
    /// The store's `XksProxyUriPath`.
    pub uri_path: &'a str,
    /// The store's region.
    pub region: &'a Region,
    /// What requests are signed with.
    pub credential: &'a Credential,
}

impl Target<'_> {
    /// A signed request. A health check ignores `key_id`.
    pub fn request(
        &self,
        key_id: &str,
        call: Call<'_>,
        metadata: Metadata,
        now: Timestamp,
    ) -> Result<http::Request<Vec<u8>>> {
        let mut body = Vec::with_capacity(1024);
        serde_json::to_writer(&mut body, &Request::new(call, metadata)).map_err(Error::internal)?;
        let request = http::Request::post(call.operation().path(self.uri_path, key_id));
        let request = request.header(HOST, self.host).body(()).map_err(Error::internal)?;
        let mut parts = request.into_parts().0;
        self.credential.sign(&mut parts, &body, self.region, now)?;
        // AWS signs only the host and the date.
        parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Ok(http::Request::from_parts(parts, body))
    }
}
