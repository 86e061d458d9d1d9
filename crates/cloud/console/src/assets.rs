//! The style sheet, script and icon, which are compiled into the program.

use std::sync::LazyLock;

use casemate_crypto::digest::sha256;

use crate::response::{self, Response};

const FILES: [(&str, &str, &str); 3] = [
    ("console.css", "text/css; charset=utf-8", include_str!("../assets/console.css")),
    ("console.js", "text/javascript; charset=utf-8", include_str!("../assets/console.js")),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

static VERSION: LazyLock<String> =
    LazyLock::new(|| hex::encode(&sha256(&FILES.map(|(_, _, text)| text.as_bytes()))[..8]));

/// Returns an asset's URL. It includes a hash of all assets, so browsers can cache the file
/// indefinitely.
pub(crate) fn url(name: &str) -> String {
    format!("/console/_assets/{name}?{}", *VERSION)
}

pub(crate) fn serve(uri: &http::Uri) -> Option<Response> {
    let name = uri.path().strip_prefix("/console/_assets/")?;
    let (_, content_type, text) = FILES.into_iter().find(|(known, ..)| *known == name)?;

    // During an upgrade, a browser may ask this front end for another release's version of the
    // file. That response must not be cached under the other release's URL.
    let current = uri.query() == Some(&VERSION);
    let caching = if current { "max-age=31536000, immutable" } else { "no-store" };
    Some(response::with_header(response::new(200, content_type, text), "cache-control", caching))
}
