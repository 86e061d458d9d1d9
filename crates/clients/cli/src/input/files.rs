//! File access whose errors name the file.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::error::{Result, file_error, usage};

pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).map_err(|cause| file_error(path, cause))
}

pub(crate) fn write(path: &Path, bytes: impl AsRef<[u8]>) -> Result {
    std::fs::write(path, bytes).map_err(|cause| file_error(path, cause))
}

/// Bytes that were given in base64, which may be wrapped into lines, or as a file.
pub(crate) fn base64_or_file(text: Option<&str>, path: Option<&Path>) -> Result<Vec<u8>> {
    match (text, path) {
        (Some(text), _) => BASE64
            .decode(String::from_iter(text.split_ascii_whitespace()))
            .map_err(|cause| usage(format!("not base64: {cause}")).with_hint("encode the value with `base64`, or name a file with the option that ends in -path")),
        (None, Some(path)) => read(path),
        (None, None) => Err(usage("pass the data in base64 or as a file")),
    }
}
